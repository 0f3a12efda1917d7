package execstream

import (
	"bufio"
	"encoding/binary"
	"net"
	"net/http"
)

// framedResponse gives its connection to SPDY as a [framedConn].
type framedResponse struct{ http.ResponseWriter }

func (r framedResponse) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	conn, buffers, err := http.NewResponseController(r.ResponseWriter).Hijack()
	return &framedConn{Conn: conn}, buffers, err
}

// framedConn writes each frame of SPDY at once. The library writes one frame at a time, in three or more parts. Each
// part would become a frame of yamux, and wake nomad-kubelet and the API server.
type framedConn struct {
	net.Conn
	frame []byte
}

// headerBytes is the size of a frame's header. Its last three bytes have the length of the rest.
const headerBytes = 8

func (c *framedConn) Write(part []byte) (int, error) {
	c.frame = append(c.frame, part...)
	if len(c.frame) < headerBytes || len(c.frame) < headerBytes+int(binary.BigEndian.Uint32(c.frame[4:])&0xffffff) {
		return len(part), nil
	}
	_, err := c.Conn.Write(c.frame)
	if c.frame = c.frame[:0]; err != nil {
		return 0, err
	}
	return len(part), nil
}
