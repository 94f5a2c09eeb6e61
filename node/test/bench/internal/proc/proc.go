// Package proc reads processes' CPU time and voluntary context switches ("thread sleeps") from /proc.
package proc

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// ticksPerSecond is the unit of CPU times in /proc. It is the same on all architectures that Go supports.
const ticksPerSecond = 100

// Sample is a snapshot of the cumulative CPU times and thread sleeps.
type Sample struct {
	At     time.Time
	self   float64   // CPU seconds used by this process
	pids   []float64 // CPU seconds used by each given process
	sleeps []uint64  // thread sleeps of each given process
	busy   float64   // CPU seconds used by the whole machine
}

// Read takes a sample of the given processes, this process and the whole machine. The figures of a given process
// include its descendants, because PostgreSQL runs a process per connection.
func Read(pids []int) (Sample, error) {
	children := listChildren()
	s := Sample{At: time.Now()}
	for _, pid := range pids {
		used, sleeps, err := readTree(pid, children)
		if err != nil {
			return s, err
		}
		s.pids = append(s.pids, used)
		s.sleeps = append(s.sleeps, sleeps)
	}
	var ru syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &ru); err != nil {
		return s, fmt.Errorf("own CPU time: %w", err)
	}
	s.self = seconds(ru)
	var err error
	s.busy, err = machineTime()
	return s, err
}

// listChildren returns the child processes of each process. Not every kernel provides /proc/PID/task/TID/children.
func listChildren() map[int][]int {
	children := map[int][]int{}
	dirs, _ := filepath.Glob("/proc/[0-9]*") // the pattern is valid
	for _, dir := range dirs {
		pid, _ := strconv.Atoi(filepath.Base(dir))
		if fields, err := readStat(pid); err == nil { // the process may have exited
			parent, _ := strconv.Atoi(fields[1])
			children[parent] = append(children[parent], pid)
		}
	}
	return children
}

// readTree returns the CPU seconds and the thread sleeps of a process and its descendants.
func readTree(pid int, children map[int][]int) (used float64, sleeps uint64, err error) {
	if used, err = ProcessTime(pid); err != nil {
		return 0, 0, err
	}
	if sleeps, err = threadSleeps(pid); err != nil {
		return 0, 0, err
	}
	for _, child := range children[pid] {
		if childUsed, childSleeps, err := readTree(child, children); err == nil { // the child may have exited
			used += childUsed
			sleeps += childSleeps
		}
	}
	return used, sleeps, nil
}

func seconds(ru syscall.Rusage) float64 {
	return time.Duration(ru.Utime.Nano() + ru.Stime.Nano()).Seconds()
}

// Usage is the CPU use between two samples, in cores.
type Usage struct {
	Seconds float64
	Self    float64
	PIDs    []float64
	Others  float64 // all other processes
	// Sleeps is the number of voluntary context switches of the given processes. It is a count, not a rate.
	Sleeps uint64
}

// Since returns the use between before and s.
func (s Sample) Since(before Sample) Usage {
	d := s.At.Sub(before.At).Seconds()
	u := Usage{Seconds: d, Self: (s.self - before.self) / d}
	rest := (s.busy-before.busy)/d - u.Self
	for i := range s.pids {
		c := (s.pids[i] - before.pids[i]) / d
		u.PIDs = append(u.PIDs, c)
		rest -= c
		if s.sleeps[i] > before.sleeps[i] { // the sum can decrease when a thread ends
			u.Sleeps += s.sleeps[i] - before.sleeps[i]
		}
	}
	u.Others = max(rest, 0)
	return u
}

// ProcessTime returns the CPU time of a process since its start, in seconds. It includes children that have exited.
func ProcessTime(pid int) (float64, error) {
	fields, err := readStat(pid)
	if err != nil {
		return 0, fmt.Errorf("CPU time of a node: %w", err)
	}
	return sum(fields[11:15]) // utime, stime, cutime and cstime
}

// TreeTime returns the total CPU time of the given processes and their descendants. Unlike [ProcessTime], it is precise
// enough for short measurements, because it counts only the children that have exited in ticks.
func TreeTime(pids ...int) (total time.Duration) {
	children := listChildren()
	for queue := slices.Clone(pids); len(queue) > 0; queue = queue[1:] {
		pid := queue[0]
		queue = append(queue, children[pid]...)
		var own unix.Timespec
		fields, err := readStat(pid)
		if err != nil || unix.ClockGettime(int32(^pid<<3|2), &own) != nil { // the ID from clock_getcpuclockid(3)
			continue // the process has exited, so its parent accounts for it
		}
		exited, _ := sum(fields[13:15]) // cutime and cstime
		total += time.Duration(own.Nano()) + time.Duration(exited*float64(time.Second))
	}
	return total
}

// OwnTime returns the CPU time of this process, and of the children that it has waited for.
func OwnTime() (total time.Duration) {
	for _, who := range []int{syscall.RUSAGE_SELF, syscall.RUSAGE_CHILDREN} {
		var ru syscall.Rusage
		_ = syscall.Getrusage(who, &ru) // the arguments are valid
		total += time.Duration(ru.Utime.Nano() + ru.Stime.Nano())
	}
	return total
}

// PeakMemory returns the highest resident memory of a process since its start, in bytes.
func PeakMemory(pid int) (int64, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, fmt.Errorf("peak memory of a node: %w", err)
	}
	_, rest, _ := strings.Cut(string(text), "\nVmHWM:")
	var kib int64
	if _, err := fmt.Sscan(rest, &kib); err != nil {
		return 0, fmt.Errorf("peak memory of a node: %w", err)
	}
	return kib << 10, nil
}

// readStat returns the fields of /proc/PID/stat that follow the name of the process.
func readStat(pid int) ([]string, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return nil, err
	}
	// The name is in parentheses, and may contain any character.
	fields := strings.Fields(string(text[bytes.LastIndexByte(text, ')')+1:]))
	if len(fields) < 15 {
		return nil, fmt.Errorf("/proc/%d/stat is truncated", pid)
	}
	return fields, nil
}

// threadSleeps returns the total number of voluntary context switches of a process's threads. It misses threads that
// have exited, but those are rare in Go programs.
func threadSleeps(pid int) (total uint64, err error) {
	files, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", pid))
	if err != nil {
		return 0, fmt.Errorf("threads of a node: %w", err)
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			continue // the thread ended
		}
		_, rest, _ := strings.Cut(string(text), "\nvoluntary_ctxt_switches:")
		line, _, _ := strings.Cut(rest, "\n")
		n, err := strconv.ParseUint(strings.TrimSpace(line), 10, 64)
		if err != nil {
			return 0, fmt.Errorf("%s: context switches: %w", file, err)
		}
		total += n
	}
	return total, nil
}

func machineTime() (float64, error) {
	text, err := os.ReadFile("/proc/stat")
	if err != nil {
		return 0, fmt.Errorf("CPU time of the machine: %w", err)
	}
	line, _, _ := strings.Cut(string(text), "\n")
	f := strings.Fields(line)
	if len(f) < 9 {
		return 0, fmt.Errorf("/proc/stat is truncated")
	}
	// user, nice, system, irq and softirq, but not idle and stolen time
	return sum([]string{f[1], f[2], f[3], f[6], f[7]})
}

func sum(fields []string) (float64, error) {
	total := 0.0
	for _, text := range fields {
		n, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			return 0, fmt.Errorf("CPU time: %w", err)
		}
		total += float64(n) / ticksPerSecond
	}
	return total, nil
}

// ThreadTime returns the CPU time of the calling thread. The goroutine must be locked to it.
func ThreadTime() (time.Duration, error) {
	var ru syscall.Rusage
	if err := syscall.Getrusage(1, &ru); err != nil { // RUSAGE_THREAD
		return 0, fmt.Errorf("CPU time of a thread: %w", err)
	}
	return time.Duration(ru.Utime.Nano() + ru.Stime.Nano()), nil
}
