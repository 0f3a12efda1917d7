package simclient

import (
	"bufio"
	"encoding/json"
	"errors"
	"net"
	"net/rpc"

	"github.com/hashicorp/go-msgpack/codec"
	"github.com/hashicorp/nomad/api"
)

// The first byte of a connection or a stream selects its protocol.
const (
	modeCall      = 1
	modeStream    = 5
	modeMultiplex = 6
)

var msgpack = &codec.MsgpackHandle{RawToString: true}

func clientCodec(conn net.Conn) rpc.ClientCodec { return codec.GoRpc.ClientCodec(conn, msgpack) }

// serve answers the requests that Nomad's server forwards to the client.
func (c *client) serve() error {
	server := rpc.NewServer()
	if err := server.RegisterName("Allocations", allocations{c.agent}); err != nil {
		return err
	}
	for {
		stream, err := c.session.Accept()
		if err != nil {
			return err
		}
		go func() {
			defer stream.Close()
			var mode [1]byte
			if _, err := stream.Read(mode[:]); err == nil && mode[0] == modeStream {
				c.exec(stream)
			} else if err == nil {
				server.ServeCodec(codec.GoRpc.ServerCodec(stream, msgpack))
			}
		}()
	}
}

type allocations struct{ agent *agent }

func (a allocations) GarbageCollect(args *struct{ AllocID string }, _ *struct{}) error {
	a.agent.forget(args.AllocID)
	return nil
}

// exec connects a request of Nomad's exec API to the agent.
func (c *client) exec(stream net.Conn) {
	in, out := codec.NewDecoder(bufio.NewReader(stream), msgpack), bufio.NewWriter(stream)
	send := func(v fields) error { return errors.Join(codec.NewEncoder(out, msgpack).Encode(v), out.Flush()) }
	var method, request struct{}
	if in.Decode(&method) != nil || send(fields{"Error": ""}) != nil || in.Decode(&request) != nil {
		return
	}
	own, other := net.Pipe()
	defer own.Close()
	go c.agent.serve(other)
	go func() {
		defer own.Close()
		for {
			var frame struct{ Stdin struct{ Data []byte } }
			if in.Decode(&frame) != nil {
				return
			}
			if _, err := own.Write(frame.Stdin.Data); err != nil {
				return
			}
		}
	}()
	for buffer := make([]byte, 32<<10); ; {
		n, err := own.Read(buffer)
		if err != nil {
			return
		}
		payload, err := json.Marshal(api.ExecStreamingOutput{Stdout: &api.ExecStreamingIOOperation{Data: buffer[:n]}})
		if err != nil || send(fields{"Payload": payload}) != nil {
			return
		}
	}
}
