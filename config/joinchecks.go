package config

import (
	"fmt"
	"slices"
)

// CheckReachable returns an error if a new member at the peer address addr could not connect to one of members, because
// only that member has a loopback address.
func CheckReachable(addr string, members []Peer) error {
	i := slices.IndexFunc(members, func(p Peer) bool { return isLoopback(hostOf(p.Addr)) })
	if i < 0 || isLoopback(hostOf(addr)) {
		return nil
	}
	return fmt.Errorf("%s has the loopback address %s, which a node at %s cannot reach: first give %[1]s an address "+
		"on the network with `member move`", members[i].ID, members[i].Addr, addr)
}

// droppedEnvNotes returns a note for each environment variable of an existing member whose value is missing from
// copied, the template for new members. The notes omit the values, which may be secret.
func (p Program) droppedEnvNotes(member, copied *Config) (notes []string) {
	// Join generates these values for each new node.
	generated := []string{"id", "genesis_file", "keys.node", "keys.processor", "election.expect", "election.max_voters"}
	effective, kept := member.Values(), copied.Values()
	for _, v := range p.EnvVars(member) {
		if effective[v.Key] != kept[v.Key] && !slices.Contains(generated, v.Key) {
			notes = append(notes, fmt.Sprintf("%s sets %s on %s, and was not copied: set it on the new machine if it "+
				"applies there too", v.origin(), v.Key, member.ID))
		}
	}
	return notes
}
