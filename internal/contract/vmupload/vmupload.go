// Package vmupload is the protocol by which a user sends the root disk of a new VM.
//
// The pod's image begins with [Scheme]. Until its root volume has a disk, port-forward reaches the agent at [Port]. So
// an upload needs no right outside the namespace.
//
//  1. The agent sends a line with [greeting] and the ID of the order that it expects. Without one, it hangs up.
//  2. The user of that order sends the size in 8 bytes, and the file.
//  3. The agent sends an empty line when it has checked the file, or at any time a line with its error.
//
// The file becomes the disk only when the order is confirmed (package vmorder).
package vmupload

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"
)

const (
	// Scheme is followed by any text, such as the name of the file.
	Scheme = "upload://"
	Port   = 1

	greeting = "nomad-kubelet upload 2 "
)

// Is reports whether the image of a VM is uploaded.
func Is(image string) bool { return strings.HasPrefix(image, Scheme) }

// ErrNotReady means that nothing was sent, because the agent does not wait for a disk.
var ErrNotReady = errors.New("the VM does not wait for a disk")

// A Refusal is the agent's error. The same file would get it again.
type Refusal string

func (r Refusal) Error() string { return string(r) }

// Awaits reports whether the other side is an agent that waits for a disk. An agent with another protocol counts, so
// that the order names the cause.
func Awaits(conn io.Reader) bool {
	line := bufio.NewScanner(conn)
	return line.Scan() && strings.HasPrefix(line.Text(), strings.TrimSuffix(greeting, "2 "))
}

// Send returns when the agent has checked the file. The caller must then close the connection, also after an error.
func Send(conn io.ReadWriter, order string, file io.Reader, size int64) error {
	answers := bufio.NewScanner(conn)
	if !answers.Scan() || answers.Text() != greeting+order {
		return errors.Join(ErrNotReady, answers.Err())
	}
	unread := make(chan error, 1)
	go func() {
		from := &source{Reader: file}
		err := binary.Write(conn, binary.BigEndian, size)
		if err == nil {
			_, err = io.CopyBuffer(struct{ io.Writer }{conn}, io.LimitReader(from, size), make([]byte, 256<<10))
		}
		if from.err != nil || err == nil && from.read < size { // for other errors, the agent's answer says more
			unread <- Refusal(fmt.Sprintf("only %d of %d bytes can be read: %v", from.read, size, from.err))
		}
	}()
	answered := make(chan error, 1)
	go func() {
		switch {
		case !answers.Scan():
			answered <- errors.Join(errors.New("the connection has ended"), answers.Err())
		case answers.Text() != "":
			answered <- Refusal(answers.Text())
		default:
			answered <- nil
		}
	}()
	select {
	case err := <-unread:
		return err
	case err := <-answered:
		return err
	}
}

type source struct {
	io.Reader
	read int64
	err  error
}

func (s *source) Read(p []byte) (int, error) {
	n, err := s.Reader.Read(p)
	if s.read += int64(n); err != nil && n == 0 {
		s.err = err
	}
	return n, err
}

// ErrCut means that the user has hung up before the end of the file.
var ErrCut = errors.New("the upload was interrupted")

// Greet tells a user that the agent waits for a disk, but has no order.
func Greet(conn io.Writer) { _, _ = fmt.Fprintln(conn, greeting) } // the user sees a broken connection

// ErrNoFile means that the user has hung up after the greeting.
var ErrNoFile = errors.New("no file was sent")

// Accept returns the file for an order. Call [Answer] afterwards.
func Accept(conn io.ReadWriter, order string) (file io.Reader, size int64, err error) {
	if _, err = fmt.Fprintln(conn, greeting+order); err == nil {
		err = binary.Read(conn, binary.BigEndian, &size)
	}
	if err != nil || size < 0 {
		return nil, 0, ErrNoFile
	}
	return &whole{io.LimitedReader{R: conn, N: size}}, size, nil
}

type whole struct{ io.LimitedReader }

func (w *whole) Read(p []byte) (int, error) {
	n, err := w.LimitedReader.Read(p)
	if err != nil && w.N > 0 {
		err = ErrCut
	}
	return n, err
}

// Answer tells the user the result.
func Answer(conn io.Writer, result error) {
	line := ""
	if result != nil {
		line = fmt.Sprintf("%.2000s", strings.Join(strings.Fields(result.Error()), " "))
	}
	_, _ = fmt.Fprintln(conn, line) // the user sees a broken connection
}
