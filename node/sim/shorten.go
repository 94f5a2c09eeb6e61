package sim

import "slices"

// Shorten returns a part of the faults of a failed run that still makes it fail. None of them can be left out alone.
// fails runs a part; it may return false when its time limit has passed.
func Shorten(ids []int, fails func(part []int) bool) []int {
	for size := len(ids); size > 0; {
		before := len(ids)
		for at := 0; at < len(ids); {
			rest := slices.Concat(ids[:at], ids[min(at+size, len(ids)):])
			if fails(rest) {
				ids = rest
			} else {
				at += size
			}
		}
		if size > 1 || len(ids) == before {
			size /= 2
		}
	}
	return ids
}
