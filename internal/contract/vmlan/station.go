package vmlan

import "strings"

// A Station is a MAC in one LAN. It is zero for a VM without a card.
//
// The PersistentVolume with the VM's root disk keeps it in the labels [Name] and [MAC], where no user of a namespace can
// write. So a volume has at most one.
type Station struct{ LAN, MAC string }

// StationOf returns what the labels of a PersistentVolume keep. Without both labels, that is nothing.
func StationOf(labels map[string]string) Station {
	mac, err := ParseMAC(labels[MAC])
	if err != nil || labels[Name] == "" {
		return Station{}
	}
	return Station{labels[Name], mac.String()}
}

// Labels returns the labels that keep the station. The value of a label cannot have colons.
func (s Station) Labels() map[string]string {
	if s == (Station{}) {
		return nil
	}
	return map[string]string{Name: s.LAN, MAC: strings.ReplaceAll(s.MAC, ":", "-")}
}
