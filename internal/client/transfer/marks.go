package transfer

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/volumestore"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// During a move, both clients have the empty file .move.VOLUME.ID beside the volume, its mark. Only that move can
// delete the volume, and no other can begin. So a late order never deletes a volume that has come back.

// maxEnded bounds [Server.ended].
const maxEnded = 256

var validNames = regexp.MustCompile(`^[a-z0-9-]*$`)

func markPrefix(volume string) string { return volumestore.MarkPrefix + volume + "." }

func (s *Server) markOf(j *job) string {
	return filepath.Join(string(s.Store), markPrefix(j.Volume)+j.Move)
}

// markedBy returns the ID of the move that has marked a volume, or "".
func (s *Server) markedBy(volume string) (string, error) {
	entries, err := os.ReadDir(string(s.Store))
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	for _, e := range entries {
		if id, ok := strings.CutPrefix(e.Name(), markPrefix(volume)); ok {
			return id, nil
		}
	}
	return "", err
}

// mark marks the volume, if the job is a move.
func (s *Server) mark(j *job) error {
	if j.Move == "" {
		return nil
	}
	return errors.Join(os.WriteFile(s.markOf(j), nil, 0o600), s.syncMarks())
}

func (s *Server) syncMarks() error {
	dir, err := os.Open(string(s.Store))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

func (s *Server) endMove(ctx context.Context, j *job) error {
	if j.Move == "" {
		return errors.New("the order names no move")
	}
	mark := s.markOf(j)
	s.mu.Lock()
	s.ended = append(s.ended[max(len(s.ended)-maxEnded, 0):], mark)
	others := slices.Clone(s.running)
	s.running = append(s.running, j)
	s.mu.Unlock()
	defer s.dismiss(j)
	for _, other := range others {
		if s.markOf(other) == mark {
			other.cancel()
			<-other.done
		}
	}
	_, err := os.Stat(mark)
	if errors.Is(err, fs.ErrNotExist) {
		return s.Store.Check()
	} else if err == nil && j.Action == volumeapi.Drop {
		var erase func() error
		if erase, err = s.Store.Withdraw(ctx, j.Volume); err == nil {
			defer func() { go s.tidy(erase) }()
		}
	}
	if err != nil {
		return err
	}
	return errors.Join(os.Remove(mark), s.syncMarks())
}
