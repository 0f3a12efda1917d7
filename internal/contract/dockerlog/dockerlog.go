// Package dockerlog reads the files of Docker's log driver "local", which keeps each byte of a container's output.
//
// A record is a LogEntry of daemon/logger/internal/logdriver/entry.proto, with its length in four bytes before and after
// it. Each begins with a newline and the name of the stream. The text of a record has no newline, so a container cannot
// write what looks like a record, and a reader finds the next one after any damage.
package dockerlog

import (
	"bytes"
	"encoding/binary"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
)

// Driver is the name of the log driver.
const Driver = "local"

// MaxSize is the size of the largest record. Docker splits lines at 16 KiB.
const MaxSize = 32 << 10

// Record is a line, or a part of one.
type Record struct {
	Stream string
	Time   time.Time
	// Text lacks the newline. It is a part of the parsed data.
	Text []byte
	// Partial is true if no newline has followed the text.
	Partial bool
}

const (
	lengthSize = 4
	// start is the tag and the length of the first field, and the beginning of "stdout" and "stderr".
	start = "\n\x06std"
)

// The fields of LogEntry, and one of its PartialLogEntryMetadata.
const (
	fieldSource, fieldTime, fieldLine, fieldPartial, fieldMetadata = 1, 2, 3, 4, 5
	fieldLast                                                      = 1
)

// Parse returns the record with which data begins, and its size. That is 0 if there is no complete and sound one.
func Parse(data []byte) (r Record, size int) {
	if size = sizeFor(data); size == 0 || size > len(data) || sizeFor(data[size-lengthSize:]) != size {
		return Record{}, 0
	}
	entry, last := data[lengthSize:size-lengthSize], false
	if !bytes.HasPrefix(entry, []byte(start)) {
		return Record{}, 0
	}
	sound := fields(entry, func(field protowire.Number, number uint64, text []byte) {
		switch {
		case field == fieldSource && string(text) == "stdout":
			r.Stream = "stdout"
		case field == fieldSource && string(text) == "stderr":
			r.Stream = "stderr"
		case field == fieldTime:
			r.Time = time.Unix(0, int64(number)).UTC()
		case field == fieldLine:
			r.Text = text
		case field == fieldPartial:
			r.Partial = number != 0
		case field == fieldMetadata:
			fields(text, func(field protowire.Number, number uint64, _ []byte) {
				last = last || field == fieldLast && number != 0
			})
		}
	})
	// A newline in the text is the beginning of the record that Docker has appended to a torn one.
	if !sound || r.Stream == "" || bytes.IndexByte(r.Text, '\n') >= 0 {
		return Record{}, 0
	}
	r.Partial = r.Partial && !last
	return r, size
}

// sizeFor returns the size of a record whose length is at the beginning of data, or 0 if none can have it.
func sizeFor(data []byte) int {
	if len(data) < lengthSize || binary.BigEndian.Uint32(data) > MaxSize-2*lengthSize {
		return 0
	}
	return int(binary.BigEndian.Uint32(data)) + 2*lengthSize
}

// fields calls f with each field of a message, and reports whether the message is sound.
func fields(message []byte, f func(field protowire.Number, number uint64, text []byte)) bool {
	for len(message) > 0 {
		field, kind, n := protowire.ConsumeTag(message)
		if n < 0 {
			return false
		}
		var number uint64
		var text []byte
		switch message = message[n:]; kind {
		case protowire.VarintType:
			number, n = protowire.ConsumeVarint(message)
		case protowire.BytesType:
			text, n = protowire.ConsumeBytes(message)
		default:
			n = protowire.ConsumeFieldValue(field, kind, message)
		}
		if n < 0 {
			return false
		}
		f(field, number, text)
		message = message[n:]
	}
	return true
}

// Index returns the offset of the first complete record in data, or -1.
func Index(data []byte) int {
	for at := 0; at+lengthSize < len(data); at++ {
		next := bytes.Index(data[at+lengthSize:], []byte(start))
		if next < 0 {
			break
		}
		at += next
		if _, size := Parse(data[at:]); size > 0 {
			return at
		}
	}
	return -1
}

// SizeOfLast returns the size of the record with which data ends, or 0 if there is none.
func SizeOfLast(data []byte) int {
	size := sizeFor(data[max(0, len(data)-lengthSize):])
	if size == 0 || size > len(data) {
		return 0
	}
	if _, parsed := Parse(data[len(data)-size:]); parsed != size {
		return 0
	}
	return size
}
