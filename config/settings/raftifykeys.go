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

// raftifyKeys maps the settings of the original Raftify to advice for users who put them into a "raftify" section.
var raftifyKeys = map[string]string{
	"raftify":             "use peers, listen and election",
	"raftify.bind_addr":   "use listen",
	"raftify.bind_port":   "use listen, with the same port as in peers",
	"raftify.encrypt":     "delete it, because the node keys in peers secure the traffic",
	"raftify.expect":      "use election.expect",
	"raftify.id":          "use id",
	"raftify.log_level":   "use log.level, or delete it for baton-validator, whose log level is fixed",
	"raftify.max_nodes":   "use election.max_voters",
	"raftify.peer_list":   "use peers",
	"raftify.performance": "use election.timeout, with 300ms for each level",
}

// UnknownKeyError returns an [ErrUnknownKey] for key. For one of Raftify's settings, the error names our equivalent.
func UnknownKeyError(key string) error {
	if advice, ok := raftifyKeys[key]; ok {
		return fmt.Errorf("%s: %w: %s", key, ErrUnknownKey, advice)
	}
	return fmt.Errorf("%s: %w", key, ErrUnknownKey)
}

// CheckRaftifyKeys returns an [UnknownKeyError] for each key in the "raftify" section of data, the content of a config
// file. It ignores all other problems, including invalid JSON.
func CheckRaftifyKeys(data []byte) error {
	var sections map[string]map[string]json.RawMessage
	_ = json.Unmarshal(data, &sections) // a value that is not an object becomes an empty section
	var problems []error
	for _, key := range slices.Sorted(maps.Keys(sections["raftify"])) {
		problems = append(problems, UnknownKeyError("raftify."+key))
	}
	return errors.Join(problems...)
}
