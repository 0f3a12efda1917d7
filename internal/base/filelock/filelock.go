package filelock

import (
	"context"
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// Flock calls [unix.Flock] and retries if a signal interrupts it.
func Flock(f *os.File, how int) error {
	for {
		if err := unix.Flock(int(f.Fd()), how); !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}

// Exclusive opens the file, creates it if necessary, and waits for an exclusive lock on it. The kernel decides
// which waiting caller gets the lock next. If ctx ends first, Exclusive returns ctx.Err(). Closing the file
// releases the lock.
func Exclusive(ctx context.Context, path string) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	locked := make(chan error, 1)
	go func() { locked <- Flock(f, unix.LOCK_EX) }()
	select {
	case err = <-locked:
	case <-ctx.Done():
		go func() {
			<-locked // flock cannot be cancelled, so wait for the lock and then release it
			f.Close()
		}()
		return nil, ctx.Err()
	}
	if err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}
