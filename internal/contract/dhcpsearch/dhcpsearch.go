// Package dhcpsearch fits a pod's search list into DHCP's option 119 (RFC 3397).
package dhcpsearch

import (
	"encoding/binary"
	"regexp"
	"strings"
)

// OneOption is the most bytes that an option has without being split.
const OneOption = 255

var domain = regexp.MustCompile(`^([\w-]{1,63}\.)*[\w-]{1,63}$`)

// Fit returns the first domains whose encoding has at most size bytes, and that encoding. cut is true if there are more.
// It skips what DHCP cannot carry, such as ".". Suffixes are compressed, which the library for DHCP does not do.
func Fit(searches []string, size int) (domains []string, option []byte, cut bool) {
	const pointer = 0xc000 // RFC 1035, 4.1.4
	offsets := map[string]int{}
	for _, name := range searches {
		if name = strings.TrimSuffix(name, "."); !domain.MatchString(name) {
			continue
		}
		longer := option
		for rest := name; rest != ""; {
			if at, known := offsets[rest]; known {
				longer = binary.BigEndian.AppendUint16(longer, pointer|uint16(at))
				break
			}
			label, parent, _ := strings.Cut(rest, ".")
			offsets[rest] = len(longer)
			longer = append(append(longer, byte(len(label))), label...)
			if rest = parent; rest == "" {
				longer = append(longer, 0)
			}
		}
		if len(longer) > size {
			return domains, option, true
		}
		domains, option = append(domains, name), longer
	}
	return domains, option, false
}
