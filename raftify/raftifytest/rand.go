package raftifytest

import (
	"math/rand/v2"
	"time"
)

// Rand is a seeded, deterministic random number generator. It is not safe for concurrent use.
type Rand struct{ *rand.Rand }

// NewRand returns the generator for a seed.
func NewRand(seed uint64) *Rand { return &Rand{rand.New(rand.NewPCG(seed, 0x6261746f6e))} }

// Chance returns true with probability p.
func (r *Rand) Chance(p float64) bool { return p > 0 && r.Float64() < p }

// Between returns a random duration in [lo, hi).
func (r *Rand) Between(lo, hi time.Duration) time.Duration {
	if hi <= lo {
		return lo
	}
	return lo + time.Duration(r.Int64N(int64(hi-lo)))
}

// poissonDelay returns a random time until the next event of a Poisson process with a mean rate of perSecond.
func (r *Rand) poissonDelay(perSecond float64) time.Duration {
	return time.Duration(r.ExpFloat64() / perSecond * float64(time.Second))
}

// Stretch multiplies d by a random factor of up to six with probability p, and otherwise returns d unchanged.
func (r *Rand) Stretch(d time.Duration, p float64) time.Duration {
	if r.Chance(p) {
		return d * time.Duration(1+r.IntN(6))
	}
	return d
}

// randomNet generates random loss, duplication and delay parameters for a network.
func randomNet(r *Rand) NetRates {
	some := func(p float64) float64 {
		if r.Chance(0.5) {
			return 0
		}
		return p * r.Float64()
	}
	lo := r.Between(0, 10*time.Millisecond)
	return NetRates{
		Loss: some(0.2), Dup: some(0.1), MinDelay: lo, MaxDelay: lo + r.Between(0, 30*time.Millisecond),
		Slow: some(0.1), MaxSlow: r.Between(50*time.Millisecond, 2*time.Second), Keep: some(1),
	}
}

// randomDisk generates random latency parameters for a disk.
func randomDisk(r *Rand) DiskRates {
	lo := r.Between(0, 5*time.Millisecond)
	d := DiskRates{
		Min: lo, Max: lo + r.Between(0, 20*time.Millisecond),
		MaxSlow: r.Between(50*time.Millisecond, time.Second),
	}
	if r.Chance(0.5) {
		d.Slow = 0.1 * r.Float64()
	}
	return d
}
