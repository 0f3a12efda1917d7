package monitor

import (
	"bufio"
	"context"
	"fmt"
	"math"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// fakeMonitor is a human monitor like that of qemu 7.2. It echoes its input and uses terminal line endings.
func fakeMonitor(t *testing.T, answers ...string) string {
	t.Helper()
	socket := filepath.Join(t.TempDir(), "mon")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		fmt.Fprint(conn, "QEMU 7.2.22 monitor - type 'help' for more information\r\n(qemu) ")
		lines := bufio.NewScanner(conn)
		for i := 0; lines.Scan(); {
			fmt.Fprintf(conn, "%s\x1b[K\r\n", lines.Text())
			if strings.HasPrefix(lines.Text(), "qom-get") {
				fmt.Fprint(conn, strings.ReplaceAll(answers[min(i, len(answers)-1)], "\n", "\r\n"))
				i++
			}
			fmt.Fprint(conn, "(qemu) ")
		}
	}()
	return socket
}

func TestInspectVM(t *testing.T) {
	stats := func(total, available uint64, updated int) string {
		return fmt.Sprintf("{\n    \"stats\": {\n        \"stat-available-memory\": %d,\n"+
			"        \"stat-total-memory\": %d\n    },\n    \"last-update\": %d\n}\n", available, total, updated)
	}
	silent := stats(math.MaxUint64, math.MaxUint64, 0)
	pid, m, err := inspectVM(t.Context(), fakeMonitor(t, silent, silent, stats(200<<20, 150<<20, 1700000000)))
	if err != nil || pid != os.Getpid() || m == nil || *m != (Memory{Total: 200 << 20, Available: 150 << 20}) {
		t.Errorf("process %d, %+v, %v", pid, m, err)
	}
	if pid, m, err := inspectVM(t.Context(), fakeMonitor(t, silent)); err != nil || pid != os.Getpid() || m != nil {
		t.Errorf("a guest that reports nothing: process %d, %+v, %v", pid, m, err)
	}
	pid, _, err = inspectVM(t.Context(), fakeMonitor(t, "Error: Device '/machine/peripheral/balloon' not found\n"))
	if err == nil || !strings.Contains(err.Error(), "no balloon device") || pid != os.Getpid() {
		t.Errorf("without the device: process %d, %v", pid, err)
	}
	if _, _, err := inspectVM(t.Context(), filepath.Join(t.TempDir(), "none")); err == nil {
		t.Error("no error without a monitor")
	}
}

// The used memory, Total - Available, never wraps around.
func FuzzGuestMemory(f *testing.F) {
	for _, available := range []string{"1", "9", "18446744073709551615", "-1"} {
		f.Add("qom-get\r\n" + `{"stats":{"stat-total-memory":8,"stat-available-memory":` + available +
			`},"last-update":1}` + string(prompt))
	}
	f.Fuzz(func(t *testing.T, output string) {
		if m, ok, err := readBalloon([]byte(output)); ok && (err != nil || m.Available > m.Total) {
			t.Errorf("got %+v and error %v", m, err)
		}
	})
}

func inspectVM(ctx context.Context, socket string) (int, *Memory, error) {
	return Text(socket).Inspect(ctx)
}
