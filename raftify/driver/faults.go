package driver

// Fault names a rule of this package that a negative test switches off. See core.Fault.
type Fault string

// FaultReplay lets a node accept a datagram more than once.
const FaultReplay Fault = "R3-replay"
