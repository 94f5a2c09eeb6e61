// Package sandbox isolates a chaos run from the machine, so that the run leaves nothing behind.
//
// # Contents
//
// [Enter] re-executes this program as PID 1 in new PID, mount, network and IPC namespaces, and also in a new user
// namespace if the user is not root. Inside the sandbox, [NewHost] creates hosts. A host is a network namespace with
// one TAP device, whose packets this program forwards (see package fabric).
//
// The sandbox creates no named namespaces, bridges, firewall rules or mounts on the machine. When its PID 1 exits, the
// kernel kills all other processes in the PID namespace and removes the namespaces, devices and mounts. This happens
// even after SIGKILL or a crash.
//
// # Threads
//
// Network namespaces and capabilities are per thread, so each host has a dedicated thread that starts all of the host's
// processes. These processes run as root, but without capabilities, so root must be able to reach their files through
// ordinary file permissions. They are killed when the thread exits (PDEATHSIG). This program's own sockets live in the
// sandbox's initial network namespace, which is that of [LocalHost].
//
// # Limits
//
// The package requires Linux, /dev/net/tun, and either root or a kernel that allows user namespaces. It supports only
// IPv4.
package sandbox
