package routes

import (
	"context"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/overlay"
)

const (
	// ReceiveBufferSize is the buffer size of a netlink subscription, in bytes. It is large enough for the many events
	// that other programs can cause at once.
	ReceiveBufferSize = 1 << 20
	// resubscribeDelay is the time between attempts to subscribe.
	resubscribeDelay = 200 * time.Millisecond
)

// Source subscribes to one kind of kernel event, until `done` is closed. It returns a blocking function that reads the
// events and calls `changed` for each relevant one.
type Source func(done <-chan struct{}, changed func(what string)) (read func(), err error)

// Watch subscribes to the sources and returns. In the background, it passes their events to the callback until ctx
// ends. If the netlink receive buffer overflows, the kernel drops events and the subscription fails. Watch then
// subscribes again, and reports the loss to the callback.
func Watch(ctx context.Context, log hclog.Logger, changed func(string), sources ...Source) error {
	ended, err := subscribe(ctx, changed, sources)
	if err != nil {
		return err
	}
	go func() {
		for {
			<-ended
			if ctx.Err() != nil {
				return
			}
			log.Warn("network events were lost, subscribing again")
			for {
				if ended, err = subscribe(ctx, changed, sources); err == nil {
					break
				}
				if !timeutil.Sleep(ctx, resubscribeDelay) {
					return
				}
			}
			changed("events were lost")
		}
	}()
	return nil
}

// subscribe subscribes to all sources. If one subscription ends, subscribe ends the others and closes the returned
// channel.
func subscribe(ctx context.Context, changed func(string), sources []Source) (<-chan struct{}, error) {
	ctx, cancel := context.WithCancel(ctx)
	var reads []func()
	for _, s := range sources {
		read, err := s(ctx.Done(), changed)
		if err != nil {
			cancel()
			return nil, err
		}
		reads = append(reads, read)
	}
	var all sync.WaitGroup
	for _, read := range reads {
		all.Go(func() {
			defer cancel()
			read()
		})
	}
	ended := make(chan struct{})
	go func() {
		all.Wait()
		cancel()
		close(ended)
	}()
	return ended, nil
}

// DeviceEvents returns a [Source] that reports when the device is removed or set down. It also reports each change
// for which the given function returns true.
func DeviceEvents(name string, differs func(*netlink.LinkAttrs) bool) Source {
	return func(done <-chan struct{}, changed func(string)) (func(), error) {
		links := make(chan netlink.LinkUpdate)
		options := netlink.LinkSubscribeOptions{ReceiveBufferSize: ReceiveBufferSize}
		if err := netlink.LinkSubscribeWithOptions(links, done, options); err != nil {
			return nil, fmt.Errorf("subscribe to device events: %w", err)
		}
		return func() {
			for u := range links {
				a := u.Attrs()
				switch {
				case a.Name != name:
				case u.Header.Type == unix.RTM_DELLINK:
					changed("the device was removed")
				case a.Flags&net.FlagUp == 0:
					changed("the device was set down")
				case differs(a):
					changed("the device was changed")
				}
			}
		}, nil
	}
}

// RouteEvents is a [Source] that reports when somebody deletes one of our routes.
func RouteEvents(done <-chan struct{}, changed func(string)) (func(), error) {
	routes := make(chan netlink.RouteUpdate)
	options := netlink.RouteSubscribeOptions{ReceiveBufferSize: ReceiveBufferSize}
	if err := netlink.RouteSubscribeWithOptions(routes, done, options); err != nil {
		return nil, fmt.Errorf("subscribe to route events: %w", err)
	}
	return func() {
		for u := range routes {
			if u.Type == unix.RTM_DELROUTE && u.Protocol == overlay.Protocol {
				changed("a route was removed")
			}
		}
	}, nil
}
