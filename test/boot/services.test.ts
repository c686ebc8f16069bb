/** Builds and boots muster's OS image with each time service, and checks what listens on the network. */
import { mkdtempSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, vi } from 'vitest'
import { buildDisk, SOURCES, writeCloudConfig } from '../../lab/boot/built-disk.ts'
import { startLan } from '../../lab/boot/lan.ts'
import { QemuMachine } from '../../lab/boot/qemu.ts'
import { RemoteOperator } from '../../lab/boot/remote-operator.ts'
import { addSerialShell, SerialShell } from '../../lab/boot/serial-shell.ts'
import { useSharedDirectory } from '../directories.ts'

const SLOW_MS = 3_600_000
const TIME_SERVER = '192.0.2.123'
const shared = useSharedDirectory('/var/tmp')

function documentedPorts(): string[] {
  const page = readFileSync(join(import.meta.dirname, '../../docs/network.md'), 'utf8')
  return /^## Ports to open$.*?^#/ms.exec(page)?.[0].match(/\d+\/(tcp|udp)/g) ?? []
}

/** Lists the ports in the output of `ss` that are not bound to loopback. */
function openPorts(sockets: string): string[] {
  return sockets.split('\n').flatMap((line) => {
    const [protocol, , , , address = ''] = line.split(/\s+/)
    return /^(127\.|\[::1\])/.test(address) ? [] : `${address.split(':').at(-1)}/${protocol}`
  })
}

it.each([
  { service: 'systemd-timesyncd', packages: [], settings: '/etc/systemd/timesyncd.conf.d' },
  { service: 'chrony', packages: ['chrony'], settings: '/etc/chrony' },
])(
  'the OS image with $service uses the configured time server, and listens only on the manual’s ports',
  async ({ service, packages, settings }) => {
    const directory = mkdtempSync(join(shared, service))
    const operator = new RemoteOperator(SOURCES, directory)
    addSerialShell(join(directory, 'files'))
    const top = { packages, image: { virtual: true, files: 'files' }, ntp: { servers: [TIME_SERVER] } }
    const { file } = await buildDisk(operator, await writeCloudConfig(operator, directory, top))

    await using lan = await startLan(1)
    const shell = new SerialShell(join(directory, 'shell'))
    const devices = [...lan.nicArguments(1), ...shell.port]
    await using machine = await QemuMachine.on(directory, file, { memoryMiB: 1_536, diskGiB: 20, devices })
    await machine.powerOn()
    await machine.waitForOutput(' login: ')
    await shell.untilStatus('the machine is ready', ({ nodes }) => nodes[0]?.stage === 'ready', SLOW_MS)

    expect(await shell.run('systemctl is-system-running --wait || systemctl --failed')).toBe('running')
    expect(await shell.run(`systemctl is-active ${service}`)).toBe('active')
    expect(await shell.run(`grep -rh ${TIME_SERVER} ${settings}`)).toContain(TIME_SERVER)
    // systemd-timesyncd has a client socket on a random port while it waits for the time server's response.
    await vi.waitFor(
      async () => {
        const sockets = await shell.run('ss --no-header --listening --numeric --processes --tcp --udp')
        const ports = new Set(openPorts(sockets))
        expect(ports).toContain('7946/tcp')
        expect([...ports.difference(new Set(documentedPorts()))], sockets).toEqual([])
      },
      { timeout: 120_000, interval: 3_000 },
    )
  },
  SLOW_MS,
)
