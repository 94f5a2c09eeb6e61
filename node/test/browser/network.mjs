// A network that can be partitioned. Each node gets a network namespace, and this process's namespace routes between
// them. `run.sh payments` starts the process in namespaces of its own, so nothing here affects the machine.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';

const ip = (commands, ...flags) => execFileSync('ip', [...flags, '-batch', '-'], { input: commands.join('\n') });

// createHosts returns the hosts, each with its address and the command prefix that runs a program on it.
export function createHosts(count) {
  assert.equal(process.pid, 1, 'start this test with run.sh payments');
  execFileSync('mount', ['-t', 'tmpfs', 'tmpfs', '/run']); // for the names of the namespaces
  writeFileSync('/proc/sys/net/ipv4/ip_forward', '1');
  ip(['link set lo up']);
  return Array.from({ length: count }, (_, i) => {
    const [name, router, address] = [`host${i}`, `10.77.${i}.1`, `10.77.${i}.2`];
    ip([`netns add ${name}`, `link add ${name} type veth peer name eth0 netns ${name}`]);
    ip([`addr add ${router}/24 dev ${name}`, `link set ${name} up`]);
    ip(['link set lo up', `addr add ${address}/24 dev eth0`, 'link set eth0 up'], '-netns', name);
    ip([`route add default via ${router}`], '-netns', name);
    return { address, prefix: ['ip', 'netns', 'exec', name] };
  });
}

// partition silently drops all packets between two groups of hosts, and returns a function that heals the network.
// This process can still reach every host.
export function partition(left, right) {
  const rules = left.flatMap(({ address: a }) =>
    right.flatMap(({ address: b }) => [`from ${a} to ${b} blackhole`, `from ${b} to ${a} blackhole`]),
  );
  ip(rules.map((rule) => `rule add ${rule}`));
  return () => ip(rules.map((rule) => `rule del ${rule}`));
}
