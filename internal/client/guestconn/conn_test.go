package guestconn

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/guest/server"
)

// port is the guest's end of a virtio-serial port: it lasts while agents come and go.
type port struct {
	t        *testing.T
	listener net.Listener
	mu       sync.Mutex
	agent    net.Conn
}

// runProgram runs the real guest program on this machine.
func runProgram(t *testing.T) *port {
	t.Helper()
	l, err := net.Listen("unix", filepath.Join(t.TempDir(), "s"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	p := &port{t: t, listener: l}
	go func(dir string) { _ = server.Serve(p, dir, func() {}) }(t.TempDir()) // it ends with the listener
	return p
}

func (p *port) connected() (agent net.Conn, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.agent == nil {
		p.agent, err = p.listener.Accept()
	}
	return p.agent, err
}

// Read does not tell that an agent has gone, like a guest that was too slow to notice.
func (p *port) Read(buf []byte) (int, error) {
	for {
		agent, err := p.connected()
		if err != nil {
			return 0, err
		}
		if n, _ := agent.Read(buf); n > 0 {
			return n, nil
		}
		p.mu.Lock()
		p.agent = nil
		p.mu.Unlock()
		agent.Close()
	}
}

func (p *port) Write(data []byte) (int, error) {
	agent, err := p.connected()
	if err != nil {
		return 0, err
	}
	return agent.Write(data)
}

func (p *port) dial() net.Conn {
	p.t.Helper()
	conn, err := net.Dial("unix", p.listener.Addr().String())
	if err != nil {
		p.t.Fatal(err)
	}
	return conn
}

func (p *port) open() *Conn {
	p.t.Helper()
	c, err := Open(p.t.Context(), p.dial(), time.Minute)
	if err != nil {
		p.t.Fatal(err)
	}
	return c
}

func command(argv ...string) guestapi.Request {
	r := guestapi.Request{Op: guestapi.OpExec, Signal: int(syscall.SIGHUP)}
	for _, arg := range argv {
		r.Argv = append(r.Argv, []byte(arg))
	}
	return r
}

func script(text string) guestapi.Request { return command("sh", "-c", text) }

// outcome returns the output, the exit code and the error of a request.
func outcome(ctx context.Context, c *Conn, r guestapi.Request, in io.Reader) string {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	var out, errOut bytes.Buffer
	code, err := c.Do(ctx, r, Streams{In: in, Out: &out, Err: &errOut})
	return fmt.Sprintf("%s|%s|%d|%v", &out, &errOut, code, err)
}

func eventually(t *testing.T, what string, is func() bool) {
	t.Helper()
	for end := time.Now().Add(time.Minute); !is(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("timeout: ", what)
		}
	}
}

func TestExec(t *testing.T) {
	t.Parallel()
	c := runProgram(t).open()
	long := strings.Repeat("\x00\xffnk-guest\n", 1<<20)
	withEnv := func(r guestapi.Request, env ...string) guestapi.Request { r.Env = command(env...).Argv; return r }
	for name, tc := range map[string]struct {
		r    guestapi.Request
		in   io.Reader
		want string
	}{
		"both streams and a code": {script("echo out; echo err >&2; exit 7"), nil, "out\n|err\n|7|<nil>"},
		"long input":              {command("cat"), strings.NewReader(long), long + "||0|<nil>"},
		"output after the input":  {script("cat; sleep 0.1; echo b"), strings.NewReader("a"), "ab\n||0|<nil>"},
		"input that is not read":  {script("exec <&-; sleep 0.1"), strings.NewReader(long), "||0|<nil>"},
		"no input":                {command("cat"), nil, "||0|<nil>"},
		"a signal":                {script("kill -9 $$"), nil, "||137|<nil>"},
		"any bytes":               {command("printf", "%s,", "\xff \"", ""), nil, "\xff \",,||0|<nil>"},
		"a child keeps the pipe":  {script("sleep 5 & echo a"), nil, "a\n||0|<nil>"},
		"long environment": {
			withEnv(script("echo ${#A} $HOME"), "A="+strings.Repeat("a", 100_000)), nil, "100000 /root\n||0|<nil>"},
		"own PATH": {
			withEnv(command("true"), "PATH=/none"), nil, `||0|exec: "true": executable file not found in $PATH`},
		"missing file": {command("/none"), nil, `||0|exec: "/none": no such file or directory`},
		"later request": {
			guestapi.Request{Op: "x"}, nil, `||0|the guest program is too old for the request "x": reboot the guest`},
	} {
		t.Run(name, func(t *testing.T) {
			if got := outcome(t.Context(), c, tc.r, tc.in); got != tc.want {
				t.Errorf("got %.200q, want %.200q", got, tc.want)
			}
		})
	}
}

// A stream whose output nobody reads, and one whose input nobody reads, do not hold up a probe. The output is complete,
// even if the command has ended long before it is read.
func TestBlockedStreams(t *testing.T) {
	t.Parallel()
	c, mark := runProgram(t).open(), filepath.Join(t.TempDir(), "mark")
	go outcome(t.Context(), c, command("sleep", "60"), bytes.NewReader(make([]byte, 8<<20)))
	const size = guestapi.Window + 40<<10 // the rest fits into the pipe
	unread, out := io.Pipe()
	go func() {
		_, err := c.Do(t.Context(), script(fmt.Sprintf("head -c %d /dev/zero; touch %s", size, mark)), Streams{Out: out})
		out.CloseWithError(err)
	}()
	eventually(t, "the command has ended", func() bool {
		return outcome(t.Context(), c, command("test", "-e", mark), nil) == "||0|<nil>"
	})
	time.Sleep(2500 * time.Millisecond) // longer than the program waits for the children of a command
	if n, err := io.Copy(io.Discard, unread); n != size || err != nil {
		t.Errorf("got %d bytes and error %v, want %d", n, err, size)
	}
}

// A command gets its signal if the caller or the session ends. One that ignores the signal runs on.
func TestHangUp(t *testing.T) {
	signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP) // as the program does: a command must not inherit nohup
	t.Parallel()
	for _, ends := range []string{"caller", "session"} {
		p, dir := runProgram(t), t.TempDir()
		c := p.open()
		exists := func(names ...string) func() bool {
			return func() bool { list, _ := os.ReadDir(dir); return len(list) == len(names) }
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		got := make(chan string)
		go func() {
			got <- outcome(ctx, c, script("cd "+dir+`; trap 'head -c 1000000 /dev/zero && touch hup; exit' HUP
				touch begun; for i in $(seq 600); do sleep 0.1 & wait; done`), nil)
		}()
		eventually(t, "the command has begun", exists("begun"))
		want := context.Canceled
		if ends == "caller" {
			cancel()
		} else {
			c.end(nil)
			c, want = p.open(), ErrLost
		}
		if got := <-got; got != "||0|"+want.Error() {
			t.Errorf("%s: got %.100q", ends, got)
		}
		eventually(t, "the command has handled the signal", exists("begun", "hup"))
		eventually(t, "the stream is free", func() bool { c.mu.Lock(); defer c.mu.Unlock(); return len(c.streams) == 0 })
	}
}

// An agent can end after any byte. The next one gets a session, and the program runs no part of a request.
func TestStaleBytes(t *testing.T) {
	t.Parallel()
	p, mark := runProgram(t), filepath.Join(t.TempDir(), "mark")
	hello := guestapi.Hello{Tag: guestapi.Tag{1, 2, 3, 4, 5, 6, 7, 8}, Version: 1}
	// Even the longest frame swallows no greeting.
	stale := guestapi.Frame{Kind: guestapi.KindInput, Stream: 9, Payload: make([]byte, guestapi.MaxPayload)}.
		Append(hello.Append(nil), hello.Tag)
	cuts := [][]byte{stale[:len(stale)-1]}
	request := fmt.Sprintf(`{"op":"exec","argv":["dG91Y2g=",%s]}`, asJSON([]byte(mark)))
	whole := guestapi.Frame{Kind: guestapi.KindStart, Stream: 1, Payload: []byte(request)}.
		Append(hello.Append(nil), hello.Tag)
	for n := range 30 {
		cuts = append(cuts, stale[:n], whole[:len(whole)-1-n])
	}
	for _, cut := range cuts {
		old := p.dial()
		if _, err := old.Write(append(guestapi.Filler(), cut...)); err != nil {
			t.Fatal(err)
		}
		old.Close()
		c := p.open()
		if got := outcome(t.Context(), c, command("test", "-e", mark), nil); got != "||1|<nil>" {
			t.Fatalf("after %d bytes: got %q", len(cut), got)
		}
		c.end(nil)
	}
}

// The input of a command can be a file from anybody. If its frame is cut, the program runs no request in that file.
func TestSessionInInput(t *testing.T) {
	t.Parallel()
	forged := guestapi.Hello{Tag: guestapi.Tag([]byte("FORGED!!")), Version: 1}
	file := guestapi.Frame{Kind: guestapi.KindStart, Stream: 1, Payload: asJSON(command("true"))}.
		Append(forged.Append(nil), forged.Tag)
	file = append(make([]byte, guestapi.MaxPayload-len(file)), file...)
	input := frame(guestapi.KindInput, 1, string(file))
	next := guestapi.Hello{Tag: guestapi.Tag([]byte("THE NEXT")), Version: 1}
	agent := runProgram(t).dial()
	defer agent.Close()
	sent := slices.Concat(guestapi.Filler(), greeting, input[:len(input)-1], next.Append(guestapi.Filler()))
	if _, err := agent.Write(sent); err != nil {
		t.Fatal(err)
	}
	answers := guestapi.NewReader(agent)
	for _, want := range []guestapi.Tag{testTag, next.Tag} {
		if got, err := answers.Hello(); got.Tag != want {
			t.Fatalf("got a session with tag %q and error %v, want %q", got.Tag[:], err, want[:])
		}
	}
}

// The program frees the stream of a request that was canceled on its way.
func TestCanceledRequest(t *testing.T) {
	t.Parallel()
	c, r := runProgram(t).open(), command("true")
	r.Env = [][]byte{make([]byte, 1<<20)}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for range 20 {
		outcome(ctx, c, r, nil)
	}
	eventually(t, "the streams are free", func() bool { c.mu.Lock(); defer c.mu.Unlock(); return len(c.streams) == 0 })
	if got := outcome(t.Context(), c, command("true"), nil); got != "||0|<nil>" {
		t.Errorf("got %q", got)
	}
}

func TestTerminal(t *testing.T) {
	t.Parallel()
	var fs syscall.Statfs_t
	if err := syscall.Statfs("/dev/pts", &fs); err != nil || fs.Type != 0x1cd1 {
		t.Skip("the program would mount /dev/pts on this machine")
	}
	c, sizes := runProgram(t).open(), make(chan guestapi.Size)
	r := script(`trap 'stty size' WINCH; trap 'exit 5' INT; echo $TERM >&2; while :; do sleep 0.05; done`)
	r.Terminal = true
	in, keyboard := io.Pipe()
	screen, out := io.Pipe()
	var code int
	go func() {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var err error
		code, err = c.Do(ctx, r, Streams{In: in, Out: out, Sizes: sizes})
		out.CloseWithError(err)
	}()
	shows := func(want string) {
		t.Helper()
		got := make([]byte, len(want))
		if _, err := io.ReadFull(screen, got); string(got) != want {
			t.Fatalf("got %q and error %v, want %q", got, err, want)
		}
	}
	shows("xterm\r\n")
	sizes <- guestapi.Size{Width: 120, Height: 40}
	shows("40 120\r\n")
	_, typeErr := keyboard.Write([]byte{3})
	if _, err := io.ReadAll(screen); errors.Join(typeErr, err) != nil || code != 5 {
		t.Errorf("after Ctrl-C: got exit code %d and errors %v, %v", code, typeErr, err)
	}
}
