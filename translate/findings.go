package translate

import (
	"fmt"
	"slices"
)

// mostFindings is the most rejections, notes or missing objects that a pod gets of each kind.
const mostFindings = 200

// addFinding appends to a list of findings, unless it has the finding or is full.
func addFinding[T comparable](list []T, finding T) []T {
	if len(list) >= mostFindings || slices.Contains(list, finding) {
		return list
	}
	return append(list, finding)
}

func (b *builder) addMissing(format string, args ...any) {
	if b.collecting != nil {
		b.collecting.incomplete = true
	}
	b.missing = addFinding(b.missing, fmt.Sprintf(format, args...))
}

// addPendingClaim records why a volume cannot be mounted yet.
func (b *builder) addPendingClaim(format string, args ...any) {
	b.pendingClaims = addFinding(b.pendingClaims, fmt.Sprintf(format, args...))
}

func (b *builder) note(field, format string, args ...any) {
	b.notes = addFinding(b.notes, Note{Field: field, Message: fmt.Sprintf(format, args...)})
}

// noteCommon adds a note that applies to all pods of the virtual node or RuntimeClass; see [Note.Common].
func (b *builder) noteCommon(field, format string, args ...any) {
	b.notes = append(b.notes, Note{Field: field, Message: fmt.Sprintf(format, args...), Common: true})
}
