package nftrule

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
)

const (
	// bufferSize limits a transaction, and the kernel's answers to it: each must fit into the socket at once. The
	// default is enough for only about 100 rules. The limit reserves no memory.
	bufferSize = 256 << 20
	// timeout ends the wait for answers. After some errors, the kernel sends fewer than the library expects.
	timeout = time.Minute
	// elementsPerMessage keeps the elements within one netlink attribute. The library does not check its limit, 64 KiB.
	elementsPerMessage = 128
)

// Connect opens a connection for large transactions, in the caller's network namespace. It works for one minute, so
// use it for one task, and then call CloseLasting.
func Connect() (*nftables.Conn, error) {
	c, err := nftables.New(nftables.AsLasting(), nftables.WithSockOptions(func(c *netlink.Conn) error {
		return errors.Join(c.SetReadBuffer(bufferSize), c.SetWriteBuffer(bufferSize), c.SetDeadline(time.Now().Add(timeout)))
	}))
	if err != nil {
		return nil, fmt.Errorf("connect to nftables: %w", err)
	}
	return c, nil
}

// Commit applies the changes that build makes in one transaction: all of them, or none.
func Commit(build func(*nftables.Conn) error) error {
	c, err := Connect()
	if err != nil {
		return err
	}
	defer c.CloseLasting()
	if err := build(c); err != nil {
		return err
	}
	return c.Flush()
}

// lastSetID replaces the library's counter, which is not safe for concurrent use.
var lastSetID atomic.Uint32

// AddSet adds a named set with any number of elements.
func AddSet(c *nftables.Conn, set *nftables.Set, elements []nftables.SetElement) error {
	set.ID = lastSetID.Add(1)
	return errors.Join(c.AddSet(set, nil), AddElements(c, set, elements))
}

// AddElements adds any number of elements to a named set.
func AddElements(c *nftables.Conn, set *nftables.Set, elements []nftables.SetElement) (err error) {
	for part := range slices.Chunk(elements, elementsPerMessage) {
		err = errors.Join(err, c.SetAddElements(set, part))
	}
	return err
}

// DeleteElements deletes any number of elements from a named set. The transaction fails if one is missing.
func DeleteElements(c *nftables.Conn, set *nftables.Set, elements []nftables.SetElement) (err error) {
	for part := range slices.Chunk(elements, elementsPerMessage) {
		err = errors.Join(err, c.SetDeleteElements(set, part))
	}
	return err
}
