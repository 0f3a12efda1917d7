package guestconn

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/printable"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
)

// The guests of this file are scripted, and the clock is that of synctest.

var testTag = guestapi.Tag([]byte("TAGTAG!!"))

func asJSON(value any) []byte {
	data, _ := json.Marshal(value) // the values are simple
	return data
}

func frame(kind guestapi.Kind, stream uint32, payload string) []byte {
	return guestapi.Frame{Kind: kind, Stream: stream, Payload: []byte(payload)}.Append(nil, testTag)
}

// scripted opens a session with a guest that greets, and ignores what it gets.
func scripted(t *testing.T, greeting []byte) (c *Conn, guest net.Conn, err error) {
	agent, guest := net.Pipe()
	go func() { _, _ = io.Copy(io.Discard, guest) }() // it ends with the session
	go func() { _, _ = guest.Write(greeting) }()      // open reports a missing greeting
	c, err = open(t.Context(), agent, time.Minute, guestapi.Hello{Tag: testTag, Version: guestapi.Version})
	return c, guest, err
}

var greeting = guestapi.Hello{Tag: testTag, Version: 1}.Append(nil)

// A suspended VM keeps its program. These are the bytes of version 1, which must never change.
func TestProgramOfVersion1(t *testing.T) {
	const (
		hello   = "\xffnk-guestTAGTAG!!"
		request = `{"op":"exec","argv":["Y2F0"],"env":["QT1i"],"input":true,"terminal":true,"signal":1}`
	)
	dialog := [][2]string{
		{strings.Repeat("\x00", 32768) + hello + "\x00\x63", "stale" + hello + "\x00\x01"},
		{"\x03\x00\x00\x00\x01\x00\x54" + request + "TAGTAG!!", ""},
		{"\x04\x00\x00\x00\x01\x00\x02inTAGTAG!!", "\x08\x00\x00\x00\x01\x00\x04\x00\x00\x00\x02TAGTAG!!"},
		{"\x05\x00\x00\x00\x01\x00\x00TAGTAG!!", "\x0a\x00\x00\x00\x01\x00\x03outTAGTAG!!"},
		{"\x01\x00\x00\x00\x00\x00\x00TAGTAG!!", "\x09\x00\x00\x00\x00\x00\x00TAGTAG!!" +
			"\x0b\x00\x00\x00\x01\x00\x03errTAGTAG!!\x0c\x00\x00\x00\x01\x00\x0a{\"code\":7}TAGTAG!!"},
	}
	synctest.Test(t, func(t *testing.T) {
		agent, guest := net.Pipe()
		go func() {
			for _, step := range dialog {
				got := make([]byte, len(step[0]))
				if _, err := io.ReadFull(guest, got); string(got) != step[0] {
					t.Errorf("got %q and error %v, want %.200q", bytes.TrimLeft(got, "\x00"), err, step[0])
				}
				if step[1] != "" {
					_, _ = io.WriteString(guest, step[1]) // the outcome shows an error
				}
			}
		}()
		c, err := open(t.Context(), agent, time.Minute, guestapi.Hello{Tag: testTag, Version: 99}) // a later agent
		if err != nil {
			t.Fatal(err)
		}
		r := command("cat")
		r.Env, r.Terminal = [][]byte{[]byte("A=b")}, true
		if got := outcome(t.Context(), c, r, strings.NewReader("in")); got != "out|err|7|<nil>" || c.Version != 1 {
			t.Errorf("got %q and version %d", got, c.Version)
		}
	})
}

// The real program serves an agent of a later version.
func TestLaterAgent(t *testing.T) {
	c, err := open(t.Context(), runProgram(t).dial(), time.Minute, guestapi.Hello{Tag: testTag, Version: 99})
	if err != nil {
		t.Fatal(err)
	}
	if got := outcome(t.Context(), c, command("echo"), nil); got != "\n||0|<nil>" || c.Version != guestapi.Version {
		t.Errorf("got %q and version %d", got, c.Version)
	}
}

var fullFrame = frame(guestapi.KindStdout, 1, strings.Repeat("x", guestapi.MaxPayload))

// violations are what a guest must not send while the agent has one request, whose output is not read.
var violations = map[string]struct {
	sent []byte
	want string
}{
	"silence":            {nil, "has not responded for 1m0s"},
	"half a frame":       {fullFrame[:100], "has not responded"},
	"restart":            {append(fullFrame[:100:100], guestapi.Filler()...), "has restarted"},
	"long frame":         {[]byte("\x0a\x00\x00\x00\x01\xff\xff"), "has restarted"},
	"own stream":         {frame(guestapi.KindStdout, 2, "x"), "invalid message"},
	"own request":        {frame(guestapi.KindStart, 1, "{}"), "invalid message"},
	"beyond the window":  {bytes.Repeat(fullFrame, guestapi.Window/guestapi.MaxPayload+1), "invalid message"},
	"empty output":       {frame(guestapi.KindStderr, 1, ""), "invalid message"},
	"pong without ping":  {frame(guestapi.KindPong, 0, ""), "invalid message"},
	"credit for nothing": {frame(guestapi.KindCredit, 1, "\x00\x00\x00\x01"), "invalid message"},
	"exit code 256":      {frame(guestapi.KindResult, 1, `{"code":256}`), "invalid message"},
}

// gate is a writer that waits until it is closed.
type gate chan struct{}

func (g gate) Write(p []byte) (int, error) { <-g; return len(p), nil }

func TestViolationsEndTheSession(t *testing.T) {
	for name, tc := range violations {
		synctest.Test(t, func(t *testing.T) {
			c, guest, err := scripted(t, greeting)
			if err != nil {
				t.Fatal(err)
			}
			out := make(gate)
			go func() { synctest.Wait(); _, _ = guest.Write(tc.sent); <-c.Done(); close(out) }()
			_, err = c.Do(t.Context(), command("a"), Streams{Out: out})
			if !errors.Is(err, ErrLost) || !strings.Contains(err.Error(), tc.want) {
				t.Errorf("%s: got error %v, want %q", name, err, tc.want)
			}
		})
	}
}

func TestNoGreeting(t *testing.T) {
	for name, sent := range map[string][]byte{
		"silence": nil, "flood": append(make([]byte, maxStale), greeting...),
		"earlier session": guestapi.Hello{Version: 1}.Append(nil), "no version": guestapi.Hello{Tag: testTag}.Append(nil),
	} {
		synctest.Test(t, func(t *testing.T) {
			if _, _, err := scripted(t, sent); err == nil {
				t.Errorf("%s: got a session", name)
			}
		})
	}
}

// A guest that ends no request cannot make the agent keep more and more of them.
func TestUnfinishedRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _, err := scripted(t, greeting)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		for i := 0; i <= maxStreams && (err == nil || errors.Is(err, context.Canceled)); i++ {
			_, err = c.Do(ctx, command("a"), Streams{})
		}
		if err == nil || !strings.Contains(err.Error(), "unfinished commands") {
			t.Errorf("got error %v", err)
		}
	})
}

// A guest that reads nothing cannot make the agent keep the requests of probes that have timed out. Each has the pod's
// environment.
func TestUnreadRequests(t *testing.T) {
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC() // for the buffers in pools
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	synctest.Test(t, func(t *testing.T) {
		agent, guest := net.Pipe()
		go func() { _, _ = guest.Write(greeting) }() // open reports a missing greeting
		c, err := open(t.Context(), agent, time.Minute, guestapi.Hello{Tag: testTag, Version: guestapi.Version})
		if err != nil {
			t.Fatal(err)
		}
		r, before := command("a"), heap()
		r.Env = [][]byte{make([]byte, 1<<20)}
		for range 50 {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			if _, err := c.Do(ctx, r, Streams{}); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("got error %v", err)
			}
			cancel()
		}
		if kept := heap() - before; kept > 8<<20 {
			t.Errorf("the agent keeps %d MiB", kept>>20)
		}
	})
}

// Whatever a guest sends, each request ends, with no more output than was sent and with a short, printable error. No
// goroutine stays. With framed, each line of the input is a kind, a stream and a payload.
func FuzzSession(f *testing.F) {
	for _, tc := range violations {
		f.Add(append(slices.Clone(greeting), tc.sent[:min(len(tc.sent), 200)]...), false)
	}
	f.Add([]byte("\x0a\x01out\n\x0b\x02err\n\x08\x01\x00\x00\x00\x01\n\x0c\x01{\"code\":3}\n\x0c\x02{}"), true)
	f.Add([]byte("\x0b\x02a\n\x0b\x03a\n\x0c\x02{\"error\":\"\\u001b[2J"+strings.Repeat("\\n", 600)+"\"}"), true)
	f.Fuzz(func(t *testing.T, sent []byte, framed bool) {
		first, rest := sent[:min(len(sent), len(greeting))], sent[min(len(sent), len(greeting)):]
		if framed {
			first, rest = greeting, nil
			for len(sent) >= 2 {
				payload, after, _ := bytes.Cut(sent[2:], []byte("\n"))
				payload = payload[:min(len(payload), guestapi.MaxPayload)]
				rest, sent = append(rest, frame(guestapi.Kind(sent[0]), uint32(sent[1]), string(payload))...), after
			}
		}
		synctest.Test(t, func(t *testing.T) {
			c, guest, err := scripted(t, first)
			if err != nil {
				return
			}
			canceled, cancel := context.WithCancel(t.Context())
			cancel()
			ended := make(chan struct{})
			for _, ctx := range []context.Context{t.Context(), t.Context(), canceled} {
				go func() {
					defer func() { ended <- struct{}{} }()
					var out bytes.Buffer
					code, err := c.Do(ctx, command("a"), Streams{In: strings.NewReader("input"), Out: &out, Err: &out})
					if out.Len() > len(rest) || code < 0 || code > 255 || err != nil &&
						(utf8.RuneCountInString(err.Error()) > guestapi.MaxError || printable.Line(err.Error()) != err.Error()) {
						t.Errorf("got %d bytes, exit code %d and error %q", out.Len(), code, err)
					}
				}()
				synctest.Wait()
			}
			_, _ = guest.Write(rest) // fails after a violation
			for range 3 {
				<-ended
			}
		})
	})
}
