/**
 * Tests the block of the cloud's metadata service. A namespace inside the machine stands in for that service, at
 * documentation addresses. Another namespace stands in for a pod.
 */
import { expect, it } from 'vitest'
import { until } from '../../lab/machines/until.ts'
import type { DebianMachine } from '../../lab/manual/debian-machine.ts'
import {
  expectCloudInitDone,
  MESH_ONLY,
  readyStatus,
  reboot,
  shell,
  unitState,
  useCloud,
  WAIT,
  withMetadataAt,
} from './helpers.ts'

const cloud = useCloud()

const STAND_INS = ['198.51.100.2', '2001:db8:1::2']
/** Answers every connection and datagram at the ports of HTTP, DNS, NTP and a health check's client. */
const SERVER = `
import socket, threading
def tcp(port):
    server = socket.create_server(("::", port), family=socket.AF_INET6, dualstack_ipv6=True)
    while True: server.accept()[0].send(b"answer")
def udp(port):
    server = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM); server.bind(("::", port))
    while True: server.sendto(b"answer", server.recvfrom(9)[1])
for serve, port in [(tcp, 80), (tcp, 53), (tcp, 40000), (udp, 53), (udp, 123)]:
    threading.Thread(target=serve, args=[port]).start()`
/** Prints the ports of the server that answer. */
const CLIENT = `
import socket, sys
for name in ["80/tcp", "53/tcp", "40000/tcp", "53/udp", "123/udp"]:
    family = socket.AF_INET6 if ":" in sys.argv[1] else socket.AF_INET
    client = socket.socket(family, socket.SOCK_STREAM if "tcp" in name else socket.SOCK_DGRAM)
    client.settimeout(10)
    try: client.connect((sys.argv[1], int(name[:-4]))); client.send(b"?"); client.recv(9); print(name, end=" ")
    except OSError: pass`
const NETWORKS = `
plug() {
  ip netns add $1; ip link add to-$1 up type veth peer name eth0 netns $1; ip -n $1 link set eth0 up
  ip address add $2.1/24 dev to-$1; ip -n $1 address add $2.2/24 dev eth0; ip -n $1 route add default via $2.1
  ip address add $3::1/64 dev to-$1 nodad; ip -n $1 address add $3::2/64 dev eth0 nodad
  ip -n $1 route add default via $3::1
}
plug provider 198.51.100 2001:db8:1; plug pod 203.0.113 2001:db8:2
for setting in ipv4/ip_forward ipv6/conf/all/forwarding ipv4/conf/all/rp_filter; do echo 1 >/proc/sys/net/$setting; done
cat >/run/provider.py; systemd-run --quiet ip netns exec provider python3 /run/provider.py`
/** Without udev, systemd-networkd manages interfaces only if /sys is read-only, and knows the rules only once it is ready. */
const START_NETWORKD = `
ip rule add pref 60 to 192.0.2.9 prohibit
printf '[Match]\\nName=spare*\\n[Network]\\nLinkLocalAddressing=no\\n' >/etc/systemd/network/spare.network
systemd-run --quiet -p Type=notify -p ReadOnlyPaths=/sys -p RuntimeDirectory=systemd/netif /lib/systemd/systemd-networkd
ip link add spare type veth peer name spare-peer`

const OTHER_PORTS = '53/tcp 40000/tcp 53/udp 123/udp'
const ALL_PORTS = `80/tcp ${OTHER_PORTS}`

async function boot(...options: string[]): Promise<DebianMachine> {
  const userData = withMetadataAt(await cloud().userData(MESH_ONLY, ...options), ...STAND_INS)
  const machine = await cloud().boot({ userData, machineId: '' })
  await expectCloudInitDone(machine)
  return machine
}

async function expectPorts(machine: DebianMachine, client: 'pod' | 'machine', ports: string): Promise<void> {
  for (const address of STAND_INS) {
    const command = `${client === 'pod' ? 'ip netns exec pod' : ''} python3 - ${address}`
    expect((await shell(machine, command, CLIENT)).trim(), `${client} to ${address}`).toBe(ports)
  }
}

/** Waits for muster, adds the two namespaces, and waits until the machine reaches the stand-in. */
async function addNamespaces(machine: DebianMachine): Promise<void> {
  await readyStatus(machine)
  await shell(machine, NETWORKS, SERVER)
  await until('the stand-in answers', () => expectPorts(machine, 'machine', ALL_PORTS).then(() => true), WAIT)
}

it('pods cannot read the user data but keep DNS and NTP, also after a reboot, until the owner disables the block', async () => {
  const machine = await boot()
  await addNamespaces(machine)
  await expectPorts(machine, 'pod', OTHER_PORTS)

  await reboot(machine)
  await addNamespaces(machine)
  await expectPorts(machine, 'pod', OTHER_PORTS)

  // When systemd-networkd configures an interface, it deletes the routing rules of other programs.
  await shell(machine, START_NETWORKD)
  const isControlGone = async () => (await shell(machine, 'ip rule show pref 60')) === ''
  await until('systemd-networkd has deleted an ordinary rule', isControlGone, { ...WAIT, timeoutMs: 120_000 })
  await expectPorts(machine, 'pod', OTHER_PORTS)

  await shell(machine, 'systemctl disable --now muster-block-metadata')
  await expectPorts(machine, 'pod', ALL_PORTS)
  expect(await unitState(machine, 'muster')).toBe('enabled active')
})

it('with --allow-metadata, pods reach the metadata service', async () => {
  const machine = await boot('--allow-metadata')
  await addNamespaces(machine)
  await expectPorts(machine, 'pod', ALL_PORTS)
})

it('muster does not start if the block cannot be set up', async () => {
  const userData = withMetadataAt(await cloud().userData(MESH_ONLY), 'no-address')
  const machine = await cloud().boot({ userData, machineId: '' })
  const isRefused = async () => /Dependency failed for muster/.test(await machine.journal())
  await until('systemd refuses to start muster', isRefused, WAIT)
  expect(await unitState(machine, 'muster')).toBe('enabled inactive')
})
