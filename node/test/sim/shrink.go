package sim

import "slices"

// Shrink minimizes a failing run. Given the IDs of its faults, it returns a subset that still fails and from which no
// single fault can be removed. The fails callback reruns the simulation with a subset; it may simply return false once
// its time budget is spent.
func Shrink(ids []int, fails func(part []int) bool) []int {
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
