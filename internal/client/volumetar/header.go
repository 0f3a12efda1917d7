package volumetar

import (
	"bytes"
	"errors"
	"math"
	"strconv"
	"strings"
	"time"
)

// A header is the block before each entry; see "ustar Interchange Format" in POSIX's description of pax.
type header [block]byte

func (h *header) name() []byte     { return h[0:100] }
func (h *header) mode() []byte     { return h[100:108] }
func (h *header) uid() []byte      { return h[108:116] }
func (h *header) gid() []byte      { return h[116:124] }
func (h *header) size() []byte     { return h[124:136] }
func (h *header) modified() []byte { return h[136:148] }
func (h *header) checksum() []byte { return h[148:156] }
func (h *header) kind() *byte      { return &h[156] }
func (h *header) link() []byte     { return h[157:257] }
func (h *header) magic() []byte    { return h[257:265] }
func (h *header) prefix() []byte   { return h[345:500] }

// GNU's own format lists extents in the header and in the blocks after it. A list's last byte tells if another follows.
func (h *header) firstExtents() []byte { return h[386:483] }
func (h *header) moreExtents() []byte  { return h[0:505] }
func (h *header) sparseSize() []byte   { return h[483:495] }

const ustar = "ustar\x0000"

// sum adds the bytes, with spaces in place of the checksum.
func (h *header) sum() (sum int64) {
	for _, b := range h {
		sum += int64(b)
	}
	for _, b := range h.checksum() {
		sum += ' ' - int64(b)
	}
	return sum
}

func text(field []byte) string {
	field, _, _ = bytes.Cut(field, []byte{0})
	return string(field)
}

// putOctal reports whether the number fits.
func putOctal(field []byte, n int64) bool {
	for i := len(field) - 2; i >= 0; i-- {
		field[i], n = '0'+byte(n&7), n>>3
	}
	return n == 0
}

var errNumber = errors.New("the header has an invalid number")

// numbers parses the numbers of a header, and remembers if one was invalid.
type numbers struct{ err error }

func (p *numbers) parse(s string, base int) int64 {
	n, err := strconv.ParseUint(s, base, 63)
	if err != nil {
		p.err = errNumber
	}
	return int64(n)
}

func (p *numbers) decimal(s string) int64 { return p.parse(s, 10) }

// field parses an octal number, or a binary one of GNU, which can be negative.
func (p *numbers) field(b []byte) int64 {
	if b[0]&0x80 == 0 {
		if b = bytes.Trim(b, " \x00"); len(b) == 0 {
			return 0
		}
		return p.parse(string(b), 8)
	}
	n := int64(int8(b[0]<<1) >> 1)
	for _, digit := range b[1:] {
		if n > math.MaxInt64>>8 || n < math.MinInt64>>8 {
			p.err = errNumber
		}
		n = n<<8 | int64(digit)
	}
	return n
}

func (p *numbers) time(s string) time.Time {
	s, negative := strings.CutPrefix(s, "-")
	whole, fraction, _ := strings.Cut(s, ".")
	seconds, nanos := p.decimal(whole), p.decimal((fraction + "000000000")[:9])
	if negative {
		return time.Unix(-seconds, -nanos)
	}
	return time.Unix(seconds, nanos)
}

func formatTime(t time.Time) string {
	sign, seconds, nanos := "", t.Unix(), t.Nanosecond()
	if seconds < 0 && nanos > 0 {
		sign, seconds, nanos = "-", -(seconds + 1), 1e9-nanos
	}
	return sign + strconv.FormatInt(seconds, 10) + "." + strconv.Itoa(1e9 + nanos)[1:]
}
