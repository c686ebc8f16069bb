/** Tests the parts of the PXE install server. test/boot tests complete installations on virtual machines. */
import { createHash, randomUUID } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, describe, expect, it } from 'vitest'
import { splitIntoChunks } from '../../../src/tools/pxe/chunks.ts'
import { DiskAccess } from '../../../src/tools/pxe/disk-access.ts'
import { chooseDhcpRange, createDnsmasqLogParser, dnsmasqArguments } from '../../../src/tools/pxe/dnsmasq.ts'
import { parseModuleDependencies } from '../../../src/tools/pxe/drivers.ts'
import { startImageServer } from '../../../src/tools/pxe/image-server.ts'
import { type Machine, MachineTracker } from '../../../src/tools/pxe/machines.ts'
import { sharedAddressWarning } from '../../../src/tools/pxe/network-interface.ts'
import { useEmptyDirectory } from '../../directories.ts'

const MIB = 1024 * 1024
const MAC = '52:54:00:00:00:07'

const directory = useEmptyDirectory()
let path: string
beforeEach(() => {
  path = join(directory, 'disk.img')
})

/** Builds a disk image that is all zeros except for these mebibytes. */
function disk(size: number, filled: readonly number[]): Buffer {
  const bytes = Buffer.alloc(size * MIB)
  for (const at of filled) bytes.fill(at + 1, at * MIB, (at + 1) * MIB)
  writeFileSync(path, bytes)
  return bytes
}

it('the install server splits a disk image into chunks, and computes a checksum for each chunk that is not all zeros', async () => {
  const bytes = disk(50, [0, 1, 2, 40, 49])
  const sumOf = (at: number, size: number): string =>
    createHash('sha256')
      .update(bytes.subarray(at * MIB, (at + size) * MIB))
      .digest('hex')
  expect(await splitIntoChunks(path, 50, new AbortController().signal)).toEqual([
    { offset: 0, size: 1, sha256: sumOf(0, 1) },
    { offset: 1, size: 2, sha256: sumOf(1, 2) },
    { offset: 3, size: 37, sha256: null },
    { offset: 40, size: 1, sha256: sumOf(40, 1) },
    { offset: 41, size: 8, sha256: null },
    { offset: 49, size: 1, sha256: sumOf(49, 1) },
  ])
})

it('the OS installer’s dependency list for a kernel module includes both modules.dep and softdep entries', () => {
  const dep = [
    'kernel/drivers/net/ethernet/r8169.ko.xz: kernel/drivers/net/libphy.ko.xz',
    'kernel/drivers/net/phy/realtek-phy.ko.xz: kernel/drivers/net/libphy.ko.xz',
    'kernel/drivers/net/libphy.ko.xz:',
    '',
  ].join('\n')
  const needs = parseModuleDependencies(dep, '# soft\nsoftdep r8169 pre: realtek_phy post: none\n', '')
  expect(needs.get('kernel/drivers/net/ethernet/r8169.ko.xz')).toEqual([
    'kernel/drivers/net/libphy.ko.xz',
    'kernel/drivers/net/phy/realtek-phy.ko.xz',
  ])
  expect(needs.get('kernel/drivers/net/libphy.ko.xz')).toEqual([])
})

it('the OS installer resolves a kernel module alias such as crc32c to the generic module, not to a CPU-specific module', () => {
  const dep = 'net/bnx2x.ko: lib/libcrc32c.ko\nlib/libcrc32c.ko:\ncrc32c_generic.ko:\ncrc32c-intel.ko:\n'
  const needs = parseModuleDependencies(
    dep,
    'softdep libcrc32c pre: crc32c\n',
    'alias crc32c crc32c_intel\nalias crc32c crc32c_generic\n',
  )
  expect(needs.get('net/bnx2x.ko')).toEqual(['lib/libcrc32c.ko', 'crc32c_generic.ko'])
})

it.each([
  ['192.0.2.1', '255.255.255.0', ['192.0.2.2', '192.0.2.254']],
  ['192.0.2.254', '255.255.255.0', ['192.0.2.1', '192.0.2.253']],
  ['10.1.0.9', '255.255.0.0', ['10.1.0.10', '10.1.3.241']],
])(
  'the DHCP range of an install server at %s excludes the server’s own address',
  (address, netmask, range) => {
    expect(chooseDhcpRange(address, netmask)).toEqual(range)
  },
)

it('the install server configures dnsmasq not to lease out the cluster’s shared address, and to use a persistent lease file', () => {
  const nic = { name: 'eth0', address: '192.0.2.1', netmask: '255.255.255.0' }
  const options = { nic, isDhcp: true, files: new Map(), directory: '/tmp', reservedAddress: '192.0.2.10' }
  const args = dnsmasqArguments({ ...options, leases: '/srv/shop.img.leases' })
  expect(args).toContain('--dhcp-host=02:00:00:00:00:00,192.0.2.10')
  expect(args).toContain('--dhcp-leasefile=/srv/shop.img.leases')
})

it.each([
  ['prints no address warning', '192.0.2.10', null],
  ['skips its IPv4 subnet check', '2001:db8::10', null],
  ['warns of an IP conflict', '192.0.2.1', expect.stringContaining('is in use by this computer (eth0)')],
  [
    'warns of a subnet mismatch',
    '192.0.2.130',
    expect.stringContaining('is not in the network of eth0 (192.0.2.1/25)'),
  ],
])('an install server at 192.0.2.1/25 %s if the cluster’s shared address is %s', (_, shared, warning) => {
  const nic = { name: 'eth0', address: '192.0.2.1', netmask: '255.255.255.128' }
  expect(sharedAddressWarning(shared, nic)).toEqual(warning)
})

describe('the PXE install server', () => {
  const follow = () => {
    const updates: Pick<Machine, 'state' | 'address' | 'percent'>[] = []
    const machines = new MachineTracker([0, 7, 9], ({ state, address, percent }) =>
      updates.push({ state, address, percent }),
    )
    const read = createDnsmasqLogParser()
    const hear = (now: number, ...lines: readonly string[]): void => {
      for (const line of lines) {
        const seen = read(line)
        if (seen !== null) machines.recordBootEvent(seen, now)
      }
    }
    return { updates, machines, hear }
  }
  const dhcpRequestLines = (kind: string): readonly string[] => [
    `dnsmasq-dhcp[7]: 1365568864 vendor class: PXEClient:Arch:${kind}:UNDI:002001`,
    `dnsmasq-dhcp[7]: 1365568864 PXE(br0) ${MAC} proxy`,
  ]

  it('reports each stage of a machine’s installation, from the first DHCP request to completion', () => {
    const { updates, machines, hear } = follow()
    hear(0, ...dhcpRequestLines('00000'))
    hear(
      1,
      'dnsmasq-dhcp[7]: 0 vendor class: PXEClient',
      `dnsmasq-dhcp[7]: 0 PXE(br0) 192.0.2.87 ${MAC} bios.0`,
      'dnsmasq-tftp[7]: sent /tmp/muster-serve-1/tftp/bios.0 to 192.0.2.87',
      'dnsmasq-tftp[7]: sent /tmp/muster-serve-1/tftp/vmlinuz to 192.0.2.87',
    )
    const report = { card: MAC, address: '192.0.2.87' }
    machines.recordReport({ ...report, state: 'writing', text: 'Installing on vda' }, 2)
    machines.recordReport({ ...report, state: 'writing', text: '42' }, 3)
    machines.recordReport({ ...report, state: 'installed', text: 'Installed.' }, 4)
    machines.recordReport({ ...report, state: 'sings', text: 'la' }, 5)
    machines.expire(1e9)
    expect(updates).toEqual([
      { state: 'asked', address: null, percent: null },
      { state: 'loading', address: '192.0.2.87', percent: null },
      { state: 'loading', address: '192.0.2.87', percent: null },
      { state: 'writing', address: '192.0.2.87', percent: null },
      { state: 'writing', address: '192.0.2.87', percent: 42 },
      { state: 'installed', address: '192.0.2.87', percent: null },
    ])
  })

  it('reports a machine that has not acted on the PXE boot offer within a minute, or whose CPU architecture is unsupported', () => {
    const { updates, machines, hear } = follow()
    hear(0, ...dhcpRequestLines('00007'))
    machines.expire(10_000)
    expect(updates.map(({ state }) => state)).toEqual(['asked'])
    machines.expire(60_000)
    expect(updates.at(-1)?.state).toBe('ignores')
    hear(70_000, ...dhcpRequestLines('00011'))
    expect(updates.at(-1)?.state).toBe('unfit')
  })

  it('marks a machine as "unfit" if its CPU is unsupported, and as "silent" if no status follows the initrd download', () => {
    const { updates, machines, hear } = follow()
    hear(0, ...dhcpRequestLines('00000'), `dnsmasq-dhcp[7]: 0 PXE(br0) 192.0.2.87 ${MAC} bios.0`)
    hear(1_000, tftpLine('processor.cfg'))
    expect(updates.at(-1)?.state).toBe('unfit')
    hear(2_000, tftpLine('initrd'))
    machines.expire(100_000)
    expect(updates.at(-1)?.state).toBe('loading')
    machines.expire(400_000)
    expect(updates.at(-1)?.state).toBe('silent')
  })

  const tftpLine = (file: string) => `dnsmasq-tftp[7]: sent /tmp/muster-serve-1/tftp/${file} to 192.0.2.87`

  it('suggests Secure Boot as the cause if a machine loads only the boot loader', () => {
    const { machines, hear } = follow()
    hear(
      0,
      ...dhcpRequestLines('00007'),
      `dnsmasq-dhcp[7]: 0 PXE(br0) 192.0.2.87 ${MAC} uefi.efi`,
      tftpLine('uefi.efi'),
    )
    machines.expire(60_000)
    expect(machines.all.get(MAC)).toMatchObject({
      state: 'stuck',
      text: expect.stringContaining('Secure Boot'),
    })
  })

  it('lets a machine boot from its own disk permanently if the user declines the installation, but only once if the prompt times out', () => {
    const { machines, hear } = follow()
    const leavesAfter = (state: string) => {
      machines.recordReport({ card: MAC, address: '192.0.2.87', state, text: state }, 0)
      const first = machines.all.get(MAC)?.skipsInstaller
      hear(1, tftpLine('machines.cfg'))
      return [first, machines.all.get(MAC)?.skipsInstaller]
    }
    expect(leavesAfter('unanswered')).toEqual(['once', 'no'])
    expect(leavesAfter('declined')).toEqual(['always', 'always'])
    expect(leavesAfter('writing')).toEqual(['no', 'no'])
  })

  it('does not track DHCP clients that are not booting over the network', () => {
    const { updates, hear } = follow()
    hear(
      0,
      `dnsmasq-dhcp[7]: 99 DHCPDISCOVER(br0) ${MAC}`,
      `dnsmasq-dhcp[7]: 99 DHCPACK(br0) 192.0.2.5 ${MAC}`,
    )
    expect(updates).toEqual([])
  })
})

it('the install server serves valid ranges of the disk image, and returns HTTP 404 for an invalid range or an unknown path', async () => {
  const bytes = disk(4, [1, 2])
  const reports: unknown[] = []
  const image = {
    path,
    size: 4,
    id: 'ab'.repeat(16),
    state: '',
    partitionOffsets: new Map(),
    efi: { number: 2, id: Buffer.alloc(16), start: 0, size: 0 },
  }
  const server = await startImageServer({
    ...{ address: '127.0.0.1', image, wipe: [MAC] },
    access: new DiskAccess({ listed: [], allowsAnyBlank: true, confirmMachines: null }),
    onReport: (report) => void reports.push(report),
    answerTo: ({ text }) => (text === 'Delete it?' ? 'wait' : 'no'),
  })
  try {
    const get = (at: string): Promise<Response> => fetch(`${server.url}/${at}`)
    const piece = await get(`image/${image.id}/1/2`)
    expect(Buffer.from(await piece.arrayBuffer()).equals(bytes.subarray(MIB, 3 * MIB))).toBe(true)
    for (const wrong of [
      `image/${image.id}/3/2`,
      `image/${image.id}/0/0`,
      'image/other/0/1',
      '../etc/passwd',
      '',
    ])
      expect((await get(wrong)).status, wrong).toBe(404)
    const report = (text: string) =>
      fetch(`${server.url}/machines/${MAC}/writing`, { method: 'POST', body: text })
    expect((await report('42')).ok).toBe(true)
    await expect(report('x'.repeat(100_000))).rejects.toThrow()
    const ask = (card: string) =>
      fetch(`${server.url}/questions/${card}/${randomUUID()}`, { method: 'POST', body: 'Delete it?' })
    expect(await (await ask(MAC)).text()).toBe('wait')
    expect((await ask(':'.repeat(17))).status).toBe(404)
    expect(reports).toEqual([{ card: MAC, address: '127.0.0.1', state: 'writing', text: '42' }])
  } finally {
    await server.stop()
  }
})
