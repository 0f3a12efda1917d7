// Package move compares the move of a claim with tar over TCP between the same clients. Run `make bench-move`.
package move
