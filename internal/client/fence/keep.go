package fence

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/nftwatch"
)

// Keep restores the rules whenever another program has changed them, until ctx ends. On a client without a fenced pod,
// it writes nothing.
func Keep(ctx context.Context, log hclog.Logger) {
	changed := make(chan struct{}, 1)
	err := nftwatch.Tables(ctx, log, func(string) {
		select {
		case changed <- struct{}{}:
		default:
		}
	}, tableName)
	if err != nil {
		log.Warn("watching nftables failed, continuing with periodic checks", "error", err)
	}
	// The pause slows down a fight with another writer.
	for k := (keeper{}); timeutil.Sleep(ctx, 20*time.Millisecond); {
		wait := 30 * time.Second
		if err := k.repair(); err != nil {
			log.Warn("restoring the fence of untrusted pods failed, retrying", "error", err)
			wait = time.Second
		}
		select {
		case <-ctx.Done():
		case <-changed:
		case <-time.After(wait):
		}
	}
}

// keeper knows the state after its last write.
type keeper struct{ written string }

func (k *keeper) repair() error {
	nameServers, fenced, err := survey()
	if err != nil || !fenced {
		return err
	}
	state := func() (string, error) {
		text := fmt.Sprint(nameServers)
		for _, t := range tables(nil) {
			sum, err := t.Fingerprint()
			if err != nil || sum == "" {
				return "", err
			}
			text += sum
		}
		return text, nil
	}
	if now, _ := state(); now != "" && now == k.written { // after an error, the write tells
		return nil
	}
	if err := write(nameServers); err != nil {
		return err
	}
	if k.written, err = state(); k.written == "" {
		return errors.Join(errors.New("the tables are missing again"), err)
	}
	return nil
}
