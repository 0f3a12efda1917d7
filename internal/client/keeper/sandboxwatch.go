package keeper

import (
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/standin"
)

// silenceLimit is how long gVisor may take to answer, as long as the guest of a VM pod.
const silenceLimit = time.Minute

// firstContainer is the keeper's line to [standin.Hold], which answers only while gVisor works.
type firstContainer struct {
	mu       sync.Mutex
	to, from *os.File
}

// loseAfter ends the keeper, unless its result is called in time.
func loseAfter(limit time.Duration, missing string) (stop func() bool) {
	return time.AfterFunc(limit, func() { lose(fmt.Sprintf("gVisor has not %s within %s", missing, limit)) }).Stop
}

// ask returns when gVisor has answered. If it hangs, the keeper ends.
func (f *firstContainer) ask(request byte) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	defer loseAfter(silenceLimit, "answered")()
	_, err := f.to.Write([]byte{request})
	if err == nil {
		_, err = io.ReadFull(f.from, make([]byte, 1))
	}
	return err
}

// ping precedes each call of runsc for a running sandbox, so that no process waits for a gVisor that hangs.
func (f *firstContainer) ping() error { return f.ask(standin.Ping) }

// watch finds a gVisor that hangs while nobody calls it.
func (f *firstContainer) watch() {
	for f.ping() == nil { // after an error, gVisor is ending
		time.Sleep(silenceLimit / 3)
	}
}
