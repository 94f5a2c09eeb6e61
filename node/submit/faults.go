package submit

// Fault names a rule that a negative test switches off. Switches can be thrown only in builds with the tag `faults`.
type Fault string

// FaultAnyCopy has a leader take every copy of a transaction, and an origin send copies as long as it receives no
// answer, and believe every rejection (PROTOCOL T1 to T3).
const FaultAnyCopy Fault = "T-any-copy"

// FaultGoneIsBadNonce answers bad_nonce for a transaction whose receipt may be gone (PROTOCOL T4).
const FaultGoneIsBadNonce Fault = "T4-gone"

// FaultOldVersion has a node answer malformed for an executed transaction that it cannot parse (PROTOCOL T4).
const FaultOldVersion Fault = "T4-old-version"
