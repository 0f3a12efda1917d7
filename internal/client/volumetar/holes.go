package volumetar

import (
	"errors"
	"math"

	"golang.org/x/sys/unix"
)

// findExtents returns fewer than limit parts of a file that have all its data. Each begins at a page. If there are too
// many holes, the smallest ones count as data.
func findExtents(fd int, size int64, limit int) ([]extent, error) {
	return collectExtents(func(from int64) (int64, int64, error) { return seekData(fd, from) }, size, limit)
}

// seekData is [Content.Data] for a file.
func seekData(fd int, from int64) (begin, end int64, err error) {
	if begin, err = unix.Seek(fd, from, unix.SEEK_DATA); err == nil {
		end, err = unix.Seek(fd, begin, unix.SEEK_HOLE)
	}
	if errors.Is(err, unix.ENXIO) {
		return math.MaxInt64, math.MaxInt64, nil
	}
	return begin, end, err
}

// collectExtents is [findExtents] with the method Data of a [Content].
func collectExtents(data func(int64) (int64, int64, error), size int64, limit int) (list []extent, err error) {
	smallest := int64(page)
	add := func(x extent) {
		if last := len(list) - 1; last >= 0 && x.offset-list[last].end() < smallest {
			list[last].length = x.end() - list[last].offset
		} else {
			list = append(list, x)
		}
	}
	for begin, end := int64(0), int64(0); end < size; {
		if begin, end, err = data(end); err != nil {
			return nil, err
		} else if begin >= size {
			break
		}
		end = min(max(end, begin+1), size) // a writer may have changed the file
		begin, end = begin&^(page-1), end+min(-end&(page-1), size-end)
		for add(extent{begin, end - begin}); len(list) >= limit; {
			all := list
			list, smallest = list[:0], 2*smallest
			for _, x := range all {
				add(x)
			}
		}
	}
	return list, nil
}
