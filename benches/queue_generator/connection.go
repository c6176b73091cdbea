package main

import (
	"bufio"
	"encoding/binary"
	"io"
	"log"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const timeout = 60 * time.Second

var formatter = kmsg.NewRequestFormatter(kmsg.FormatterClientID("queue-generator"))

// A connection has one request in flight, and reuses its buffers.
type connection struct {
	socket        net.Conn
	reader        *bufio.Reader
	out, in       []byte
	correlationID int32
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// succeed ends the run on any error code, because a measurement with retries would mislead.
func succeed(what string, code int16) {
	if code != 0 {
		log.Fatalf("%s returned error %d", what, code)
	}
}

func dial(address string) *connection {
	socket, err := net.DialTimeout("tcp", address, timeout)
	must(err)
	return &connection{socket: socket, reader: bufio.NewReaderSize(socket, 16<<10)}
}

func hostPort(host string, port int32) string {
	return net.JoinHostPort(host, strconv.Itoa(int(port)))
}

// call sends a request. The response's byte slices are valid until the next call.
func (c *connection) call(request kmsg.Request) kmsg.Response {
	c.correlationID++
	c.out = formatter.AppendRequest(c.out[:0], request, c.correlationID)
	must(c.socket.SetDeadline(time.Now().Add(timeout)))
	_, err := c.socket.Write(c.out)
	must(err)

	var prefix [4]byte
	_, err = io.ReadFull(c.reader, prefix[:])
	must(err)
	size := int(binary.BigEndian.Uint32(prefix[:]))
	c.in = slices.Grow(c.in[:0], size)[:size]
	_, err = io.ReadFull(c.reader, c.in)
	must(err)

	body := c.in[4:]
	if request.IsFlexible() {
		// Response headers have no tagged fields.
		body = body[1:]
	}
	response := request.ResponseKind()
	must(response.ReadFrom(body))
	return response
}

// findLeader returns the address of the leader of the topic's first partition, and the topic's ID.
func findLeader(bootstrap *connection, topic string) (string, [16]byte) {
	request := &kmsg.MetadataRequest{Version: 12, Topics: []kmsg.MetadataRequestTopic{{Topic: &topic}}}
	response := bootstrap.call(request).(*kmsg.MetadataResponse)
	succeed("Metadata", response.Topics[0].ErrorCode)
	for _, broker := range response.Brokers {
		if broker.NodeID == response.Topics[0].Partitions[0].Leader {
			return hostPort(broker.Host, broker.Port), response.Topics[0].TopicID
		}
	}
	log.Fatalf("%s has no leader", topic)
	return "", [16]byte{}
}
