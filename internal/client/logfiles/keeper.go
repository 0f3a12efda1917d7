package logfiles

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Keeper calls [Log.Keep] for running containers, marks their logs when the disk is full, and completes each log when
// Docker has closed it. It uses inotify itself, because fsnotify would also wake it for each line.
type Keeper struct {
	fd     int
	events *os.File
	warn   func(Log, error)

	mu sync.Mutex
	// logs has the logs by their watch descriptor. It is nil after the end of [Keeper.Run].
	logs map[int32]watched
}

type watched struct {
	log    Log
	engine string
	// unmarked is true if the failure of [markGap] has been reported.
	unmarked bool
	// hold is the result of [Log.hold]. It can be nil or closed.
	hold *os.File
}

func (w watched) release() { _ = w.hold.Close() } // nothing was written

// complete completes the log, if it has ended.
func (w watched) complete() error {
	if w.log.Engine() != "" {
		return nil
	}
	defer w.release()
	return unlessMissing(w.log.Complete())
}

// NewKeeper returns a Keeper that passes its errors to warn. Call [Keeper.Run].
func NewKeeper(warn func(Log, error)) (*Keeper, error) {
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err != nil {
		return nil, fmt.Errorf("watch the logs of containers: %w", err)
	}
	return &Keeper{fd: fd, events: os.NewFile(uintptr(fd), "inotify"), warn: warn, logs: map[int32]watched{}}, nil
}

// Add watches a log until Docker has removed its container. It ignores a log that has ended.
func (k *Keeper) Add(l Log) {
	w := watched{log: l, engine: l.Engine()}
	k.mu.Lock()
	defer k.mu.Unlock()
	if w.engine == "" || k.logs == nil {
		return
	}
	id, err := unix.InotifyAddWatch(k.fd, filepath.Dir(w.engine), unix.IN_CREATE|unix.IN_CLOSE_WRITE)
	if err == nil {
		w.hold, err = l.hold()
		k.logs[int32(id)].release() // if the log was added before
		k.logs[int32(id)] = w
	}
	k.report(l, errors.Join(unlessMissing(err), l.Keep(w.engine)))
}

func (k *Keeper) report(l Log, err error) {
	if err != nil {
		k.warn(l, err)
	}
}

// fullCheck is how often the Keeper looks for a full disk.
const fullCheck = time.Second

// Run works until ctx ends.
func (k *Keeper) Run(ctx context.Context) error {
	defer k.close()
	defer context.AfterFunc(ctx, k.close)()
	buf := make([]byte, 16<<10)
	for check := time.Now().Add(fullCheck); ; {
		_ = k.events.SetReadDeadline(check) // if it fails, so does Read
		switch n, err := k.events.Read(buf); {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, os.ErrDeadlineExceeded):
			k.markGaps()
			check = time.Now().Add(fullCheck)
		case err != nil:
			return fmt.Errorf("watch the logs of containers: %w", err)
		default:
			k.handle(buf[:n])
		}
	}
}

func (k *Keeper) close() {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, w := range k.logs {
		w.release()
	}
	k.logs = nil
	_ = k.events.Close() // nothing was written
}

func (k *Keeper) handle(events []byte) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for len(events) > 0 {
		var e unix.InotifyEvent
		n, _ := binary.Decode(events, binary.NativeEndian, &e) // the kernel returns whole events
		name := string(bytes.TrimRight(events[n:][:e.Len], "\x00"))
		events = events[n+int(e.Len):]
		switch w, known := k.logs[e.Wd]; {
		case e.Mask&unix.IN_Q_OVERFLOW != 0:
			for id, w := range k.logs {
				if exists(filepath.Dir(w.engine)) {
					k.report(w.log, w.log.Keep(w.engine))
				} else {
					k.drop(id)
				}
			}
		case known && e.Mask&unix.IN_IGNORED != 0: // the directory is gone
			k.drop(e.Wd)
		case known && name == filepath.Base(w.engine) && e.Mask&unix.IN_CLOSE_WRITE != 0:
			k.report(w.log, w.complete())
		case known && name == filepath.Base(w.engine):
			k.report(w.log, w.log.Keep(w.engine))
		}
	}
}

// drop ends the care for a log whose container Docker has removed.
func (k *Keeper) drop(id int32) {
	w := k.logs[id]
	delete(k.logs, id)
	k.report(w.log, errors.Join(w.log.Keep(w.engine), w.complete()))
	w.release()
}

func (k *Keeper) markGaps() {
	k.mu.Lock()
	defer k.mu.Unlock()
	full := map[string]bool{} // by the directory of Docker's containers
	for id, w := range k.logs {
		dir := filepath.Dir(filepath.Dir(w.engine))
		if w.log.Local() {
			dir = filepath.Dir(dir)
		}
		if _, known := full[dir]; !known {
			full[dir] = IsFull(dir)
		}
		if !full[dir] || w.log.Engine() == "" {
			continue
		}
		if err := markGap(w.engine); err != nil && !w.unmarked {
			w.unmarked = true
			k.logs[id] = w
			k.warn(w.log, fmt.Errorf("mark a gap: %w", err))
		}
	}
}
