package volumetar

import (
	"errors"

	"golang.org/x/sys/unix"
)

// findExtents returns fewer than limit parts of a file that have all its data. Each begins at a page. If there are too
// many holes, the smallest ones count as data.
func findExtents(fd int, size int64, limit int) (list []extent, err error) {
	smallest := int64(page)
	add := func(x extent) {
		if last := len(list) - 1; last >= 0 && x.offset-list[last].end() < smallest {
			list[last].length = x.end() - list[last].offset
		} else {
			list = append(list, x)
		}
	}
	for begin, end := int64(0), int64(0); end < size; {
		if begin, err = unix.Seek(fd, end, unix.SEEK_DATA); err == nil {
			end, err = unix.Seek(fd, begin, unix.SEEK_HOLE)
		}
		if errors.Is(err, unix.ENXIO) || begin >= size {
			break
		} else if err != nil {
			return nil, err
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
