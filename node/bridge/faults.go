package bridge

// Fault names a rule that a negative test switches off. Switches can be thrown only in builds with the tag `faults`.
type Fault string

const (
	// FaultAnyHistory has roles work on whatever the contract's history is (PROTOCOL B6).
	FaultAnyHistory Fault = "B6-history"
	// FaultPaidNumber has approvers sign withdrawals whose number the contract has paid already (PROTOCOL B6).
	FaultPaidNumber Fault = "B6-number"
	// FaultAnyState has approvers sign on a state that their node took from others (PROTOCOL B13).
	FaultAnyState Fault = "B13-state"
)
