package main

import (
	"crypto/tls"
	"encoding/binary"
	"io"
	"net"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// A connection to one broker, for versions of requests that have no tagged fields. It reuses its buffers, so a response
// is valid only until the next read. One goroutine may write while another reads.
type connection struct {
	socket  net.Conn
	in, out []byte
}

func check(what string, err error) {
	if err != nil {
		fail(what, err)
	}
}

func dial(o options, address string) *connection {
	var socket net.Conn
	var err error
	if config := tlsConfig(o); config != nil {
		socket, err = tls.Dial("tcp", address, config)
	} else {
		socket, err = net.Dial("tcp", address)
	}
	check("no connection to "+address, err)
	return &connection{socket: socket}
}

func (c *connection) write(request kmsg.Request) {
	c.out = kmsg.NewRequestFormatter(kmsg.FormatterClientID("encoded")).AppendRequest(c.out[:0], request, 0)
	_, err := c.socket.Write(c.out)
	check("a request was not sent", err)
}

func (c *connection) read(response kmsg.Response) {
	var head struct{ Size, CorrelationID int32 }
	check("no response", binary.Read(c.socket, binary.BigEndian, &head))
	size := int(head.Size) - 4
	c.in = slices.Grow(c.in[:0], size)[:size]
	_, err := io.ReadFull(c.socket, c.in)
	check("an incomplete response", err)
	check("an invalid response", response.ReadFrom(c.in))
}
