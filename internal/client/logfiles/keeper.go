package logfiles

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Keeper calls [Log.Keep] for running containers, and marks their logs when the disk is full. It uses inotify itself,
// because fsnotify would also wake it for each line.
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
	id, err := unix.InotifyAddWatch(k.fd, filepath.Dir(w.engine), unix.IN_CREATE)
	if err == nil {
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
			for _, w := range k.logs {
				k.report(w.log, w.log.Keep(w.engine))
			}
			maps.DeleteFunc(k.logs, func(_ int32, w watched) bool { return !exists(filepath.Dir(w.engine)) })
		case known && e.Mask&unix.IN_IGNORED != 0: // the directory is gone
			delete(k.logs, e.Wd)
			fallthrough
		case known && name == filepath.Base(w.engine):
			k.report(w.log, w.log.Keep(w.engine))
		}
	}
}

func (k *Keeper) markGaps() {
	k.mu.Lock()
	defer k.mu.Unlock()
	full := map[string]bool{} // by the directory of Docker's containers
	for id, w := range k.logs {
		dir := filepath.Dir(filepath.Dir(w.engine))
		if _, known := full[dir]; !known {
			full[dir] = isFull(dir)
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
