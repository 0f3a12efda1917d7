package volumeops

import (
	"fmt"
	"net"
	"time"
)

// idleTimeout is how long a command may neither take nor, in an import, send data. It keeps a claim and a part of a
// client busy meanwhile.
const idleTimeout = 5 * time.Minute

// idleConn is the connection of a command. It enforces idleTimeout.
type idleConn struct {
	net.Conn
	// sends is true if the command owes data whenever the session reads.
	sends bool
}

func (c *idleConn) Read(p []byte) (int, error) {
	if !c.sends {
		return c.Conn.Read(p)
	}
	// A deadline leaves the connection open for the message.
	deadline := time.Now().Add(idleTimeout)
	_ = c.SetReadDeadline(deadline) // Read reports a broken connection
	n, err := c.Conn.Read(p)
	if err != nil && !time.Now().Before(deadline) {
		err = fmt.Errorf("no data has arrived for %s: write the archive to a file first", idleTimeout)
	}
	return n, err
}

func (c *idleConn) Write(p []byte) (int, error) {
	defer time.AfterFunc(idleTimeout, func() { _ = c.Close() }).Stop()
	return c.Conn.Write(p)
}
