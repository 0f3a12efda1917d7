package policytable

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/userdata"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Name is that of the table, in the family ip.
const Name = "netbridge-policies"

var table = &nftables.Table{Family: nftables.TableFamilyIPv4, Name: Name}

// contents is what the kernel has of the table.
type contents struct {
	chains map[string]chainState
	sets   map[SetName]Set
	// handle changes when the table is created again.
	handle string
	// described is true if nft has created the sets, from a saved listing. The description that a new nft adds to a set
	// crashes the old nft of kube-proxy.
	described bool
}

func noContents() contents { return contents{chains: map[string]chainState{}, sets: map[SetName]Set{}} }

func (c *contents) readHandle() error {
	const handleAttribute = 4 // NFTA_TABLE_HANDLE
	return dump(unix.NFT_MSG_GETTABLE, "", func(m []byte) { c.handle = string(attribute(m, handleAttribute)) })
}

// chainState is enough to notice that another program has written a chain.
type chainState struct {
	rules int
	// comment is that of the last rule.
	comment string
}

func (n SetName) in(t *nftables.Table) *nftables.Set {
	s := &nftables.Set{Table: t, Name: string(n), KeyType: nftables.TypeIPAddr, DataType: nftables.TypeVerdict}
	switch n.kind() {
	case Endpoints:
		s.KeyType = nftables.MustConcatSetType(nftables.TypeIPAddr, nftables.TypeInetProto, nftables.TypeInetService)
	case Ranges:
		s.Interval = true
	case Ports:
		s.KeyType, s.Interval, s.IsMap = nftables.TypeInetService, true, true
	case pods:
		s.IsMap = true
	}
	return s
}

func (k Kind) encode(key Key, chain string) nftables.SetElement {
	e := nftables.SetElement{Key: key.address().AsSlice(), IntervalEnd: (k == Ranges || k == Ports) && key&begins == 0}
	switch k {
	case Endpoints:
		e.Key = append(e.Key, byte(key>>16), 0, 0, 0, byte(key>>8), byte(key), 0, 0) // each part has four bytes
	case Ports:
		e.Key = e.Key[2:]
	}
	if chain != "" {
		e.VerdictData = &expr.Verdict{Kind: expr.VerdictGoto, Chain: chain}
	}
	return e
}

// decode is the reverse of encode, for an element as the kernel sends it.
func (k Kind) decode(element []byte) (key Key, chain string) {
	var bytes [12]byte
	copy(bytes[:], attribute(element, unix.NFTA_SET_ELEM_KEY, unix.NFTA_DATA_VALUE))
	key = Key(binary.BigEndian.Uint32(bytes[:]))<<32 | Key(bytes[4])<<16 | Key(binary.BigEndian.Uint16(bytes[8:]))
	if k == Ports {
		key >>= 16
	}
	if (k == Ranges || k == Ports) && attribute(element, unix.NFTA_SET_ELEM_FLAGS) == nil {
		key |= begins
	}
	name := attribute(element, unix.NFTA_SET_ELEM_DATA, unix.NFTA_DATA_VERDICT, unix.NFTA_VERDICT_CHAIN)
	return key, unix.ByteSliceToString(name)
}

// attribute returns the value of a nested netlink attribute, or nil.
func attribute(data []byte, path ...uint16) []byte {
	for _, wanted := range path {
		attributes, _ := nl.ParseRouteAttr(data) // the kernel has written them
		data = nil
		for _, a := range attributes {
			if a.Attr.Type&nl.NLA_TYPE_MASK == wanted {
				data = a.Value
			}
		}
	}
	return data
}

// dump calls each for the messages about the table, or about one of its chains or sets. google/nftables would hold all
// elements in memory at once, and cannot decode each of our rules.
func dump(message int, name string, each func([]byte)) error {
	const tableAttribute, nameAttribute = unix.NFTA_RULE_TABLE, unix.NFTA_RULE_CHAIN // equal in all these messages
	request := nl.NewNetlinkRequest(unix.NFNL_SUBSYS_NFTABLES<<8|message, unix.NLM_F_DUMP)
	request.AddData(&nl.Nfgenmsg{NfgenFamily: unix.NFPROTO_IPV4})
	request.AddData(nl.NewRtAttr(tableAttribute, nl.ZeroTerminated(Name)))
	if name != "" {
		request.AddData(nl.NewRtAttr(nameAttribute, nl.ZeroTerminated(name)))
	}
	err := request.ExecuteIter(unix.NETLINK_NETFILTER, 0, func(m []byte) bool {
		if m = m[nl.SizeofNfgenmsg:]; unix.ByteSliceToString(attribute(m, tableAttribute)) == Name {
			each(m)
		}
		return true
	})
	if errors.Is(err, nl.ErrDumpInterrupted) {
		return nil // by a write to any table; one to ours also causes another read
	}
	return err
}

// readSet reads a set, if it exists.
func (c contents) readSet(name SetName) error {
	set := Set{Chains: map[Key]string{}}
	err := dump(unix.NFT_MSG_GETSETELEM, string(name), func(m []byte) {
		elements, _ := nl.ParseRouteAttr(attribute(m, unix.NFTA_SET_ELEM_LIST_ELEMENTS))
		for _, e := range elements {
			key, chain := name.kind().decode(e.Value)
			if set.Keys = append(set.Keys, key); chain != "" {
				set.Chains[key] = chain
			}
		}
	})
	if errors.Is(err, unix.ENOENT) {
		return nil
	}
	slices.Sort(set.Keys)
	set.Keys = slices.Compact(set.Keys)
	c.sets[name] = set
	return err
}

// readRules reads the rules of a chain, or of all chains.
func (c contents) readRules(chain string) error {
	return dump(unix.NFT_MSG_GETRULE, chain, func(m []byte) {
		name := unix.ByteSliceToString(attribute(m, unix.NFTA_RULE_CHAIN))
		comment, _ := userdata.GetString(attribute(m, unix.NFTA_RULE_USERDATA), userdata.TypeComment)
		c.chains[name] = chainState{c.chains[name].rules + 1, comment}
	})
}

// readFixed reads the chains and sets that do not depend on the policies.
func readFixed() (c contents, err error) {
	c = noContents()
	err = c.readHandle()
	for name := range fixedChains("") {
		err = cmp.Or(err, c.readRules(name))
	}
	for name := range fixedSets(nil, nil) {
		err = cmp.Or(err, c.readSet(name))
	}
	return c, describe("read", err)
}

// readAll reads the whole table.
func readAll() (contents, error) {
	c := noContents()
	var sets []SetName
	err := dump(unix.NFT_MSG_GETSET, "", func(m []byte) {
		if name := SetName(unix.ByteSliceToString(attribute(m, unix.NFTA_SET_NAME))); name.kind() != "" { // not anonymous
			const byteOrder = 6 // the size of the only description that we write
			sets, c.described = append(sets, name), c.described || len(attribute(m, unix.NFTA_SET_USERDATA)) > byteOrder
		}
	})
	if errors.Is(err, unix.ENOENT) {
		return c, nil
	}
	err = cmp.Or(err, dump(unix.NFT_MSG_GETCHAIN, "", func(m []byte) {
		c.chains[unix.ByteSliceToString(attribute(m, unix.NFTA_CHAIN_NAME))] = chainState{}
	}), c.readRules(""))
	for _, name := range sets {
		err = cmp.Or(err, c.readSet(name))
	}
	return c, describe("read", err)
}

func describe(verb string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s nftables table %s: %.300s", verb, Name, err) // it can have a line for each rule
}
