package vmimage

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"testing"
	"time"
)

// A pod can choose a URL whose hash begins like that of another pod, and a server that takes its time.
func TestSlowSourceHoldsUpNoOther(t *testing.T) {
	c, slow, fast := newCache(t), newServer(t), newServer(t)
	hash := func(address string) byte { return sha256.Sum256([]byte("url\x00" + address + "\x00"))[0] }
	address := slow.URL
	for i := 0; hash(address) != hash(fast.URL); i++ {
		address = fmt.Sprint(slow.URL, "/", i)
	}
	slow.wait = make(chan struct{})
	fetch := func(address string) error {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		f, err := c.Fetch(ctx, URL{Address: address, PrivateHosts: local})
		f.Close()
		return err
	}
	ended := make(chan error, 1)
	go func() { ended <- fetch(address) }()
	<-slow.arrived
	err := fetch(fast.URL)
	close(slow.wait)
	if err := errors.Join(err, <-ended); err != nil {
		t.Error(err)
	}
	if left := c.files(t, locks); len(left) != 1 {
		t.Errorf("got the locks %q, want only that for evictions", left)
	}
}

func TestCheckSpaceEndsADownload(t *testing.T) {
	c, full := newCache(t), errors.New("full")
	c.CheckSpace = func(string) error { return full }
	_, err := c.Fetch(t.Context(), URL{Address: newServer(t).URL + "/endless", PrivateHosts: local})
	if left := append(c.files(t, partial), c.files(t, images)...); !errors.Is(err, full) || len(left) > 0 {
		t.Errorf("got %v, and the files %q", err, left)
	}
}
