package vmimage

import (
	"bytes"
	"os"
)

// blockSize is the smallest unit of disk space that file systems allocate, in bytes.
const blockSize = 4096

var zeroes [blockSize]byte

// sparse is an io.Writer for a new file. It skips blocks of zeroes, so that they become holes and use no disk space.
type sparse struct {
	f      *os.File
	offset int64
	data   int64 // bytes that are not in holes
}

func (s *sparse) Write(p []byte) (int, error) {
	done := 0
	for done < len(p) {
		hole, n := segment(p[done:], s.offset)
		if !hole {
			n, err := s.f.WriteAt(p[done:done+n], s.offset)
			s.data += int64(n)
			if err != nil {
				return done + n, err
			}
		}
		s.offset += int64(n)
		done += n
	}
	return done, nil
}

// end sets the file's final length. This is needed if the last bytes were zeroes, which are not written.
func (s *sparse) end() error { return s.f.Truncate(s.offset) }

// segment reports whether p starts with a hole or with data, and returns the length of that part in bytes. A hole
// consists of blocks that contain only zeroes. The argument `offset` is the position of p in the file.
func segment(p []byte, offset int64) (hole bool, n int) {
	for n < len(p) {
		end := min(n+blockSize-int((offset+int64(n))%blockSize), len(p))
		zero := bytes.Equal(p[n:end], zeroes[:end-n])
		if n > 0 && zero != hole {
			break
		}
		hole, n = zero, end
	}
	return hole, n
}
