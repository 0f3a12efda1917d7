package diskfile

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"os"
)

// copyAsQcow2 writes an image of the given format and size to an empty file, as one qcow2 file.
func copyAsQcow2(ctx context.Context, to, from *os.File, format string, size uint64) error {
	if format != "qcow2" {
		return convertRaw(ctx, to, from, size)
	}
	for ctx.Err() == nil {
		if _, err := io.CopyN(to, from, 256*mebibyte); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
	}
	return ctx.Err()
}

// convertRaw converts a raw image. The file gets the header, each L2 table behind its data, the L1 table, the refcount
// blocks and the refcount table. Clusters of zeroes are left out.
func convertRaw(ctx context.Context, to io.WriterAt, from io.Reader, size uint64) error {
	const exclusive = 1 << 63 // marks a cluster with the refcount 1
	next := uint64(1)         // the first free cluster
	var err error
	put := func(data []byte) (offset uint64) {
		offset = next * ClusterSize
		clusters := DivideUp(uint64(len(data)), ClusterSize)
		if next += clusters; err == nil {
			_, err = to.WriteAt(append(data, make([]byte, clusters*ClusterSize-uint64(len(data)))...), int64(offset))
		}
		return offset
	}
	var l1 []byte
	cluster, zeroes := make([]byte, ClusterSize), make([]byte, ClusterSize)
	for left := size; left > 0 && err == nil; err = errors.Join(err, ctx.Err()) {
		l2 := make([]byte, ClusterSize)
		for at := 0; at < len(l2) && left > 0; at += 8 {
			data := cluster[:min(left, ClusterSize)]
			if _, err := io.ReadFull(from, data); err != nil {
				return err
			}
			if left -= uint64(len(data)); !bytes.Equal(data, zeroes[:len(data)]) {
				binary.BigEndian.PutUint64(l2[at:], put(data)|exclusive)
			}
		}
		l1 = binary.BigEndian.AppendUint64(l1, put(l2)|exclusive)
	}
	h := qcowHeader{
		Magic: qcowMagic, Version: qcowVersion, ClusterBits: clusterBits, Size: size,
		L1Size: uint32(len(l1) / 8), L1Offset: put(l1), RefcountOrder: refcountOrder, HeaderLength: qcowHeaderSize,
	}
	// The refcounts also count their own clusters.
	var blocks, tables uint64
	for blocks*ClusterSize/2 < next+blocks+tables {
		blocks++
		tables = DivideUp(blocks*8, ClusterSize)
	}
	first := put(bytes.Repeat([]byte{0, 1}, int(next+blocks+tables)))
	var table []byte
	for i := range blocks {
		table = binary.BigEndian.AppendUint64(table, first+i*ClusterSize)
	}
	h.RefcountOffset, h.RefcountClusters = put(table), uint32(tables)
	if err != nil {
		return err
	}
	return binary.Write(io.NewOffsetWriter(to, 0), binary.BigEndian, h)
}

// DivideUp divides, and rounds up.
func DivideUp(n, by uint64) uint64 { return (n + by - 1) / by }
