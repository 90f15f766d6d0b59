#!/usr/bin/env bash
# Installs what the feature `gssapi` and run.sh need, on Debian. The KDC and its tools are only unpacked, below
# COMPAT_TMP, because installing them would start a system service and search the DNS for a realm.
set -eu
home=${COMPAT_TMP:?}/krb5
[ -e "$home/.done" ] && exit 0
packages=(kcat libkrb5-dev libsasl2-modules-gssapi-mit libss2 libverto-libev1 libverto1 pkg-config)
apt-get update -q >/dev/null
# bindgen needs libclang and the compiler's own headers, whose packages have the version in their names.
clang=$(apt-cache depends libclang-dev | sed -n 's/.*Depends: libclang-\([0-9]*\)-dev/\1/p')
apt-get install -y -q --no-install-recommends "${packages[@]}" "libclang1-$clang" \
  "libclang-common-$clang-dev" </dev/null >/dev/null
mkdir -p "$home" && cd "$home"
apt-get download -q krb5-admin-server krb5-kdc krb5-user >/dev/null
for package in ./*.deb; do dpkg -x "$package" . && rm "$package"; done
touch .done
