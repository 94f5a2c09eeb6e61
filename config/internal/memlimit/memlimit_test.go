package memlimit

import (
	"math"
	"testing"
	"testing/fstest"
)

func TestDetect(t *testing.T) {
	const (
		physical = 8000
		v2       = "30 23 0:26 / /cg rw shared:4 - cgroup2 cgroup2 rw\n"
		v1       = "40 36 0:36 /docker/a\\134x2db /cg/memory rw - cgroup cgroup rw,memory\n"
		inV2     = "0::/slice/unit\n"
		inV1     = "5:cpu:/other\n4:memory:/docker/a\\x2db/unit\n0::/\n"
	)
	type files map[string]string
	unlimited := Limit{physical, "physical memory"}
	for name, c := range map[string]struct {
		mounts, groups string
		files          files
		want           Limit
	}{
		"no cgroups":        {"", "", nil, unlimited},
		"no limit":          {v2, inV2, files{"slice/unit/memory.max": "max"}, unlimited},
		"above the machine": {v2, inV2, files{"slice/unit/memory.max": "9000"}, unlimited},
		"sibling":           {v2, inV2, files{"slice/other/memory.max": "1"}, unlimited},
		"v2 container":      {v2, "0::/\n", files{"memory.max": "700"}, Limit{700, "/cg/memory.max"}},
		"MemoryHigh": {
			v2, inV2,
			files{"slice/unit/memory.max": "700", "slice/unit/memory.high": "600"},
			Limit{600, "/cg/slice/unit/memory.high"},
		},
		"ancestor": {
			v2, inV2,
			files{"slice/unit/memory.max": "700", "slice/memory.max": "500"},
			Limit{500, "/cg/slice/memory.max"},
		},
		"v1 container": {
			v2 + v1, inV1,
			files{"memory/unit/memory.limit_in_bytes": "700", "memory/memory.limit_in_bytes": "9223372036854771712"},
			Limit{700, "/cg/memory/unit/memory.limit_in_bytes"},
		},
		"hidden v1 ancestor": {
			v1, inV1,
			files{"memory/memory.stat": "rss 1\nhierarchical_memory_limit 400"},
			Limit{400, "/cg/memory/memory.stat"},
		},
		"mount of another cgroup": {v1, "4:memory:/user\n", files{"memory/memory.limit_in_bytes": "1"}, unlimited},
	} {
		root := fstest.MapFS{
			"proc/self/mountinfo": {Data: []byte(c.mounts)}, "proc/self/cgroup": {Data: []byte(c.groups)},
		}
		for file, content := range c.files {
			root["cg/"+file] = &fstest.MapFile{Data: []byte(content + "\n")}
		}
		if got := detect(root, physical, math.MaxInt64); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
		if got, want := detect(root, physical, 300), (Limit{300, "GOMEMLIMIT"}); got != want {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
}

func TestPhysicalMemory(t *testing.T) {
	if got := physicalBytes(); got < 128<<20 || got > 1<<50 {
		t.Errorf("implausible physical memory: %d bytes", got)
	}
	if got := detect(fstest.MapFS{}, 0, math.MaxInt64); got.Bytes != assumedBytes {
		t.Errorf("unknown physical memory: got %v, want %d bytes", got, assumedBytes)
	}
}
