package memlimit

import "syscall"

// physicalBytes returns the size of the machine's memory, or 0 if it is unknown. It does not read /proc/meminfo, which
// our systemd unit hides.
func physicalBytes() uint64 {
	var info syscall.Sysinfo_t
	if syscall.Sysinfo(&info) != nil {
		return 0
	}
	return info.Totalram * uint64(info.Unit)
}
