package execstream

import (
	"net"
	"slices"
	"testing"
)

type writes struct {
	net.Conn
	all []string
}

func (w *writes) Write(data []byte) (int, error) {
	w.all = append(w.all, string(data))
	return len(data), nil
}

func TestOneWriteForEachFrame(t *testing.T) {
	const stream, twoBytes, end = "\x00\x00\x00\x01", "\x00\x00\x00\x02", "\x01\x00\x00\x00"
	got := &writes{}
	conn := &framedConn{Conn: got}
	for _, part := range []string{stream, twoBytes, "hi", stream, end, ""} {
		if n, err := conn.Write([]byte(part)); n != len(part) || err != nil {
			t.Fatal(n, err)
		}
	}
	if !slices.Equal(got.all, []string{stream + twoBytes + "hi", stream + end}) {
		t.Errorf("got %q", got.all)
	}
}
