package transfer

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"os"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/claimlock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

func (s *Server) list(j *job) error {
	listing, err := s.Store.List()
	if err == nil {
		err = j.conn.Send(volumeapi.Message{Ready: true})
	}
	if err != nil {
		return err
	}
	return json.NewEncoder(j.conn).Encode(listing)
}

// userOf tells who has a volume, or returns "". It takes the volume's lock for a moment.
func (s *Server) userOf(dir string) (string, error) {
	release, err := s.Locks.Acquire(claimlock.Holder{
		Allocation: rand.Text(), VM: true, Copy: true, PID: os.Getpid(), Claims: []claimlock.Claim{{Dir: dir}},
	})
	if errors.Is(err, claimlock.ErrBusy) {
		return err.Error(), nil
	} else if err == nil {
		release()
	}
	return "", err
}
