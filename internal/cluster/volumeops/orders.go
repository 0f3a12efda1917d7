package volumeops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// order sends an order to the agent of a client, and returns its first answer. The connection ends with ctx.
func (s *Service) order(
	ctx context.Context, client string, o volumeapi.Order,
) (_ *volumeapi.Conn, first volumeapi.Message, err error) {
	if err := s.checkAgent(client); err != nil {
		return nil, first, err
	}
	peer := "client " + s.clientName(client)
	stream, err := s.Dial(ctx, client)
	if err != nil {
		return nil, first, cmp.Or(s.checkAgent(client), fmt.Errorf("%s: %w", peer, err))
	}
	conn := volumeapi.NewConn(ctx, stream, peer)
	if err = conn.Send(volumeapi.Message{Order: &o}); err == nil {
		first, err = conn.Next()
	}
	if err != nil && strings.Contains(err.Error(), volumeapi.UnknownAction) {
		err = fmt.Errorf("%s: %w for the action %q: upgrade it", peer, volumeapi.ErrOldAgent, o.Action)
	}
	return conn, first, err
}

// ask returns the result of an order without an archive.
func (s *Service) ask(ctx context.Context, client string, o volumeapi.Order) (volumeapi.Result, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	_, answer, err := s.order(ctx, client, o)
	if answer.Done == nil {
		return volumeapi.Result{}, cmp.Or(err, errors.New("the agent has sent no result"))
	}
	return *answer.Done, err
}

// room returns what a copy can take of a client's disk, and what it must leave.
func (s *Service) room(ctx context.Context, client string) (bytes int64, reserve agentapi.Amount, err error) {
	r, err := s.ask(ctx, client, volumeapi.Order{Action: volumeapi.Inspect})
	reserve = agentapi.Amount{
		Bytes: s.DiskPressure.BytesWithImages(r.Disk.Bytes.Total), Inodes: s.DiskPressure.Inodes(r.Disk.Inodes.Total),
	}
	return max(r.Disk.Bytes.Available-reserve.Bytes, 0), reserve, err
}

func (s *Service) checkRoom(ctx context.Context, client string, need int64) error {
	room, _, err := s.room(ctx, client)
	if err == nil && room < need {
		err = fmt.Errorf("client %s has room for %s, but not for %s: free some space, or use another client",
			s.clientName(client), volumeapi.FormatBytes(room), volumeapi.FormatBytes(need))
	}
	return err
}

// receiver returns a connection on which a client waits for an archive.
func (s *Service) receiver(ctx context.Context, client string, o volumeapi.Order) (conn *volumeapi.Conn, err error) {
	o.Action = volumeapi.Receive
	if _, o.Reserve, err = s.room(ctx, client); err == nil {
		conn, _, err = s.order(ctx, client, o)
	}
	return conn, err
}

// sender returns a connection on which a client sends a volume.
func (s *Service) sender(ctx context.Context, v *volume, o volumeapi.Order) (*volumeapi.Conn, error) {
	o.Action, o.Namespace, o.Volume = volumeapi.Send, v.claim.Namespace, v.handle()
	conn, _, err := s.order(ctx, v.client(), o)
	return conn, err
}

// copy copies a volume to a client, where o describes it. It returns the result of the sender.
func (s *Service) copy(
	ctx context.Context, v *volume, to string, o volumeapi.Order, m *meter,
) (volumeapi.Result, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	source, err := s.sender(ctx, v, volumeapi.Order{Move: o.Move})
	if err != nil {
		return volumeapi.Result{}, err
	}
	o.Namespace = v.claim.Namespace
	return s.deliver(ctx, source, to, o, m)
}

// deliver is the second half of [Service.copy].
func (s *Service) deliver(
	ctx context.Context, source *volumeapi.Conn, to string, o volumeapi.Order, m *meter,
) (volumeapi.Result, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	target, err := s.receiver(ctx, to, o)
	if err != nil {
		return volumeapi.Result{}, err
	}
	sent, _, err := relay(source, target, m)
	return sent, err
}

// relay passes an archive on, and returns the results of both sides. The receiver can fail at any moment. The caller
// must then close both connections.
func relay(from, to *volumeapi.Conn, m *meter) (sent, received volumeapi.Result, err error) {
	type outcome struct {
		volumeapi.Result
		err error
	}
	sender := make(chan outcome, 1)
	go func() {
		out := &watched{Writer: io.MultiWriter(to, m)}
		r, err := from.CopyTo(out)
		if !out.failed { // otherwise, the receiver knows why
			sender <- outcome{r, err}
		}
		if to.Finish(r, err) != nil {
			time.AfterFunc(time.Second, to.Close) // its last message may be on the way
		}
	}()
	received, err = to.Wait()
	select {
	case o := <-sender:
		return o.Result, received, cmp.Or(o.err, err)
	default:
		return sent, received, cmp.Or(err, errors.New("the receiver has ended before the sender"))
	}
}

// watched records whether its last write has failed.
type watched struct {
	io.Writer
	failed bool
}

func (w *watched) Write(p []byte) (int, error) {
	n, err := w.Writer.Write(p)
	w.failed = err != nil
	return n, err
}

// A meter counts the bytes of an archive.
type meter struct {
	claim string
	total int64
	bytes atomic.Int64
}

func (m *meter) Write(p []byte) (int, error) {
	m.bytes.Add(int64(len(p)))
	return len(p), nil
}

func (m *meter) progress() *volumeapi.Progress {
	if m == nil {
		return nil
	}
	return &volumeapi.Progress{Claim: m.claim, Bytes: m.bytes.Load(), Total: m.total}
}
