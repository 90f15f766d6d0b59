#!/bin/bash
# Stands in for ssh, scp, sudo and systemctl, depending on the name that it is called by.
# A machine is a directory in $MACHINES, whose file `arguments` has the options of its node.
set -euo pipefail

stop() {
    flock --nonblock node.lock true || kill "-$1" "$(<node.pid)"
    flock --timeout 60 node.lock true
}

# The node inherits the lock, and holds it until it exits.
start() {
    exec 9>node.lock
    flock --nonblock 9 || return 0
    read -ra options <arguments
    odeon start "${options[@]}" </dev/null >>node.log 2>&1 &
    echo $! >node.pid
}

case "${0##*/} $*" in
ssh\ *) cd "$MACHINES/$1" && exec env -u ODEON_COMMAND_CONFIG bash -c "${*:2}" ;;
scp\ *)
    paths=()
    for path; do
        if [[ $path == *:* ]]; then path=$MACHINES/${path/://}; fi
        paths+=("$path")
    done
    exec cp "${paths[@]}"
    ;;
sudo\ *) exec "$@" ;;
"systemctl start odeon") start ;;
"systemctl stop odeon") stop TERM ;;
"systemctl kill --signal=KILL odeon") stop KILL ;;
"systemctl restart odeon") stop TERM && start ;;
*) echo "no stand-in for: ${0##*/} $*" >&2 && exit 2 ;;
esac
