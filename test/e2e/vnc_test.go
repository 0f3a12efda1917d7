package e2e

import (
	"bufio"
	"encoding/binary"
	"errors"
	picture "image"
	"image/color"
	"net"
	"testing"
	"time"
)

// vnc is a viewer (RFC 6143) that knows only raw pixels in qemu's default format.
type vnc struct {
	conn net.Conn
	in   *bufio.Reader
	size struct{ Width, Height uint16 }
}

func dialVNC(t *testing.T, address string) *vnc {
	t.Helper()
	conn, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	v := &vnc{conn: conn, in: bufio.NewReader(conn)}
	var version [12]byte
	v.read(t, &version)
	v.write(t, version)
	v.read(t, new([2]byte)) // one security type
	v.write(t, byte(1))     // none
	v.read(t, new(uint32))
	v.write(t, byte(1)) // share the screen
	var name uint32
	v.read(t, &v.size, new([16]byte), &name)
	v.read(t, make([]byte, name))
	v.write(t, [2]byte{2}, uint16(2), []int32{0, desktopSize})
	return v
}

// desktopSize is the encoding with which the server reports a new size.
const desktopSize = -223

func (v *vnc) read(t *testing.T, into ...any) {
	t.Helper()
	for _, x := range into {
		if err := errors.Join(v.conn.SetDeadline(time.Now().Add(time.Minute)),
			binary.Read(v.in, binary.BigEndian, x)); err != nil {
			t.Fatalf("read from the screen: %v", err)
		}
	}
}

func (v *vnc) write(t *testing.T, from ...any) {
	t.Helper()
	for _, x := range from {
		if err := binary.Write(v.conn, binary.BigEndian, x); err != nil {
			t.Fatalf("write to the screen: %v", err)
		}
	}
}

func (v *vnc) typeKeys(t *testing.T, text string) {
	for _, key := range text {
		if key == '\n' {
			key = 0xff0d
		}
		v.write(t, [4]byte{4, 1}, key, [4]byte{4, 0}, key)
		pause(t, 50*time.Millisecond) // the keyboard's buffer is small
	}
}

func (v *vnc) screen(t *testing.T) *picture.RGBA {
	t.Helper()
	size := v.size
	screen := picture.NewRGBA(picture.Rect(0, 0, int(size.Width), int(size.Height)))
	v.write(t, [6]byte{3}, size)
	var update struct{ Kind, Rectangles uint16 }
	v.read(t, &update)
	for range update.Rectangles {
		var r struct {
			X, Y, Width, Height uint16
			Encoding            int32
		}
		if v.read(t, &r); r.Encoding == desktopSize {
			v.size.Width, v.size.Height = r.Width, r.Height
			continue
		}
		pixels := make([]byte, 4*int(r.Width)*int(r.Height))
		v.read(t, pixels)
		for i := range len(pixels) / 4 {
			bgr := pixels[4*i:]
			screen.SetRGBA(int(r.X)+i%int(r.Width), int(r.Y)+i/int(r.Width), color.RGBA{bgr[2], bgr[1], bgr[0], 0xff})
		}
	}
	if v.size != size {
		return v.screen(t)
	}
	return screen
}
