package resolver

import (
	"encoding/binary"
	"errors"
	"time"

	"github.com/miekg/dns"
)

// The layout of a message (RFC 1035, section 4.1).
const (
	headerBytes                     = 12
	flagTruncated                   = 1 << 9
	maskRcode                       = 0xf
	questionTail                    = 4  // type and class
	recordTail                      = 10 // type, class, TTL, and the length of the data
	soaMinimumBytes                 = 4  // the last field of an SOA record
	answerSection, authoritySection = 0, 1
)

var errMalformed = errors.New("the answer is malformed")

// A response is what a server has sent. It stays packed, because unpacked names can take 200 times the memory. Nobody
// changes it.
type response struct {
	wire  []byte
	rcode int
	// negative says that the name does not exist, or has no record of the requested type.
	negative bool
	// ttl is how long to cache it: the lowest TTL of its records.
	ttl time.Duration
}

func headerOf(wire []byte) dns.Header {
	field := func(i int) uint16 { return binary.BigEndian.Uint16(wire[2*i:]) }
	return dns.Header{
		Id: field(0), Bits: field(1), Qdcount: field(2), Ancount: field(3), Nscount: field(4), Arcount: field(5),
	}
}

// newResponse reads the headers of a message and its records. The message has at least headerBytes.
func newResponse(wire []byte, qtype uint16) (*response, error) {
	h := headerOf(wire)
	r := &response{wire: wire, rcode: int(h.Bits & maskRcode)}
	rest := wire[headerBytes:]
	for i := 0; i < int(h.Qdcount) && len(rest) > 0; i++ {
		if rest = skipName(rest); len(rest) < questionTail {
			return nil, errMalformed
		}
		rest = rest[questionTail:]
	}
	var hasType, hasSOA bool
	ofAnswers, ofSOA := maxTTL, maxNegativeTTL
	for section, count := range []uint16{h.Ancount, h.Nscount, h.Arcount} {
		for ; count > 0 && len(rest) > 0; count-- { // some servers count more than they send
			if rest = skipName(rest); len(rest) < recordTail {
				return nil, errMalformed
			}
			rrtype, end := binary.BigEndian.Uint16(rest), recordTail+int(binary.BigEndian.Uint16(rest[8:]))
			if end > len(rest) {
				return nil, errMalformed
			}
			switch ttl := rest[4:]; {
			case section == answerSection:
				hasType = hasType || rrtype == qtype || qtype == dns.TypeANY
				ofAnswers = min(ofAnswers, seconds(ttl))
			case section == authoritySection && rrtype == dns.TypeSOA:
				hasSOA = true
				ofSOA = min(ofSOA, seconds(ttl), seconds(rest[end-soaMinimumBytes:]))
			case rrtype == dns.TypeOPT:
				r.rcode |= int(ttl[0]) << 4
			}
			rest = rest[end:]
		}
	}
	// Even a negative answer can have records in its answer section: a CNAME whose target does not exist. Without any
	// record, nothing gives it a TTL (RFC 2308, section 5).
	if r.negative = r.rcode == dns.RcodeNameError || !hasType; !r.negative {
		r.ttl = ofAnswers
	} else if hasSOA || h.Ancount > 0 {
		r.ttl = min(ofAnswers, ofSOA)
	}
	return r, nil
}

func seconds(b []byte) time.Duration { return time.Duration(binary.BigEndian.Uint32(b)) * time.Second }

// skipName returns what follows the name at the start of b, or nothing if the name has no end.
func skipName(b []byte) []byte {
	const pointer = 0xc0
	for len(b) > 0 {
		switch length := int(b[0]); {
		case length == 0:
			return b[1:]
		case length >= pointer:
			return b[min(2, len(b)):]
		default:
			b = b[min(1+length, len(b)):]
		}
	}
	return nil
}
