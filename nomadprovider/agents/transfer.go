package agents

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

var errNoTransfers = fmt.Errorf("%w to copy volumes: upgrade it with nomad-kubelet client-setup", volumeapi.ErrOldAgent)

// DialTransfer opens a connection to a client's agent, for one order about the data of a volume.
func (a *Agents) DialTransfer(ctx context.Context, client string) (net.Conn, error) {
	c, err := a.forStreams(ctx, client)
	if err != nil {
		return nil, err
	}
	conn, err := c.http.Transport.(*http.Transport).DialContext(ctx, "", "")
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Now()) })()
	var answer *http.Response
	if _, err = fmt.Fprintf(conn, "POST %s HTTP/1.1\r\nHost: agent\r\n\r\n", volumeapi.AgentPath); err == nil {
		answer, err = http.ReadResponse(bufio.NewReader(conn), nil) // nothing follows it before the order
	}
	if err == nil && answer.StatusCode != http.StatusSwitchingProtocols {
		err = errNoTransfers
	}
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return conn, nil
}
