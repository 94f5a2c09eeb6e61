package settings

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
)

// ErrUnknownKey is returned for a config key that does not exist.
var ErrUnknownKey = errors.New("unknown key")

// RemovedKeys maps the keys and sections of earlier configs to advice that names their replacements.
var RemovedKeys = map[string]string{
	"peer":                    "use peers and listen",
	"peer.advertise":          "use this node's addr in peers",
	"peer.listen":             "use listen",
	"peer.peers":              "use peers",
	"raftify":                 "use peers, listen and election",
	"raftify.advertise_addr":  "use this node's addr in peers",
	"raftify.bind_addr":       "use listen",
	"raftify.bind_port":       "use listen, with the same port as in peers",
	"raftify.encrypt":         "delete it, because the node keys in peers secure the traffic",
	"raftify.expect":          "use election.expect",
	"raftify.id":              "use id",
	"raftify.kick_after":      "use election.demote_after",
	"raftify.log_level":       "use log.level",
	"raftify.max_nodes":       "use election.max_voters",
	"raftify.peer_list":       "use peers",
	"raftify.performance":     "use election.timeout, with 300ms for each level",
	"timing":                  "use election.timeout",
	"timing.election_timeout": "use election.timeout",
	"timing.heartbeat":        "use election.timeout, which is six heartbeats",
}

// UnknownKeyError returns an [ErrUnknownKey] for key. If the key was removed, the error names its replacement.
func UnknownKeyError(key string) error {
	if advice, removed := RemovedKeys[key]; removed {
		return fmt.Errorf("%s: %w: %s", key, ErrUnknownKey, advice)
	}
	return fmt.Errorf("%s: %w", key, ErrUnknownKey)
}

// CheckRemovedKeys returns an [ErrUnknownKey] that names the replacement for each removed key in data, the content of
// a config file. It ignores all other problems, including invalid JSON.
func CheckRemovedKeys(data []byte) error {
	var sections map[string]map[string]json.RawMessage
	_ = json.Unmarshal(data, &sections) // a value that is not an object becomes an empty section
	var problems []error
	for _, name := range slices.Sorted(maps.Keys(sections)) {
		if RemovedKeys[name] == "" {
			continue
		}
		before := len(problems)
		for _, key := range slices.Sorted(maps.Keys(sections[name])) {
			if RemovedKeys[name+"."+key] != "" {
				problems = append(problems, UnknownKeyError(name+"."+key))
			}
		}
		if len(problems) == before {
			problems = append(problems, UnknownKeyError(name))
		}
	}
	return errors.Join(problems...)
}
