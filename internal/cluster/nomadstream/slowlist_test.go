package nomadstream

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/nomad/api"
)

// followWithSlowList returns channels that are closed after the first complete list, and after the first event.
func followWithSlowList(t *testing.T, s *streamer, d time.Duration) (listed, handled chan struct{}) {
	client, err := api.NewClient(&api.Config{Address: s.URL})
	if err != nil {
		t.Fatal(err)
	}
	listed, handled = make(chan struct{}), make(chan struct{})
	var list, event sync.Once
	f := &Follower{
		Index:  func(context.Context) (uint64, error) { return 1, nil },
		Client: client, Topics: map[api.Topic][]string{api.TopicJob: {"*"}}, Log: hclog.NewNullLogger(),
		Handle: func(Event) { event.Do(func() { close(handled) }) },
		List: func(ctx context.Context) (uint64, error) {
			select {
			case <-time.After(d):
				list.Do(func() { close(listed) })
				return 1, nil
			case <-ctx.Done():
				return 0, ctx.Err()
			}
		},
	}
	go f.Run(t.Context())
	return listed, handled
}

func TestEventsDoNotWaitForAListAfterARefusedStream(t *testing.T) {
	_, handled := followWithSlowList(t, newStreamer(t, nil, func(send func(string), done <-chan struct{}) {
		send(`{"Index":2,"Events":[{"Topic":"Job"}]}`)
		<-done
	}), time.Minute)
	select {
	case <-handled:
	case <-time.After(30 * time.Second):
		t.Error("the second stream waits for the list")
	}
}

// A proxy can end each stream before a list is complete.
func TestListEndsAlthoughStreamsAreShort(t *testing.T) {
	s := newStreamer(t, func(func(string), <-chan struct{}) { time.Sleep(50 * time.Millisecond) })
	listed, _ := followWithSlowList(t, s, 300*time.Millisecond)
	select {
	case <-listed:
	case <-time.After(30 * time.Second):
		t.Error("no list has ended")
	}
}
