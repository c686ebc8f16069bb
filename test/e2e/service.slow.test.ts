/** Tests muster's systemd units. setpriv reproduces a unit's restrictions, so that the tests need no systemd. */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { describe, expect, it } from 'vitest'
import { answerEvent } from '../../src/tools/kairos-provider/provider.ts'
import { useSharedDirectory } from '../directories.ts'

const ROOT = join(import.meta.dirname, '../..')
const directory = useSharedDirectory()

const shipped = async (): Promise<string> => readFileSync(join(ROOT, 'config/muster.service'), 'utf8')

/** Returns the unit that the Kairos provider writes for an image without one. */
async function written(): Promise<string> {
  const root = join(directory, 'kairos')
  const machine = { root, musterPath: '/usr/bin/muster', version: '1', run: async () => 0 }
  const config = JSON.stringify({ config: 'muster: {token: x}' })
  await answerEvent('agent.bootstrap', JSON.stringify({ data: config }), machine)
  return readFileSync(join(root, 'run/systemd/system/muster.service'), 'utf8')
}

/** Directives that restrict files, devices, mounts or system calls: systemd.exec(5), systemd.resource-control(5). */
const SANDBOX =
  /^(Protect|Private|Restrict|ReadOnly|Inaccessible|NoExec|Exec\w*Paths|Device|SystemCall|Root|Bind|Temporary|Dynamic|User|Group|Lock|Memory(?!Min))/

/** Translates the unit's restrictions into setpriv(1) arguments. Throws on an unknown restriction. */
function limitsOf(unit: string): string[] {
  const limits: string[] = []
  for (const [, name = '', value = ''] of unit.matchAll(/^(\w+)=(.*)$/gm)) {
    if (name === 'CapabilityBoundingSet') {
      const kept = value.split(' ').map((each) => each.replace(/^CAP_/, '+').toLowerCase())
      limits.push(`--bounding-set=${['-all', ...kept].join()}`)
    } else if (name === 'NoNewPrivileges' && value === 'true') {
      limits.push('--no-new-privs')
    } else if (SANDBOX.test(name)) {
      throw new Error(`${name}=${value}: what muster starts is shut in with it`)
    }
  }
  return limits
}

const WORK = `
import { readFileSync, writeFileSync } from 'node:fs'
import { createSlotDisk } from '${ROOT}/src/host/os/engines/kairos/slot-disk.ts'
const [mountPoint] = process.argv.slice(1)
const mount = () => readFileSync('/proc/self/mounts', 'utf8').split('\\n').find((line) => line.includes(mountPoint))
const isReadOnly = () => / ro[, ]/.test(mount())
const before = isReadOnly()
await createSlotDisk({ mountPoint, oemPoint: '/oem', recoveryPoint: '/nowhere' }).writable(async () => writeFileSync(mountPoint + '/file', 'written'))
console.log(JSON.stringify({ before, after: isReadOnly(), text: readFileSync(mountPoint + '/file', 'utf8') }))
`

describe.each([
  ['that muster’s packages install', shipped],
  ['that the Kairos provider writes', written],
])('the systemd unit %s', (_, unit) => {
  it('gives muster enough privileges to remount the read-only file system of the OS slots and write to it', async () => {
    const script = 'mount -t tmpfs -o ro slots "$1" && shift && exec "$@"'
    const work = [process.execPath, '--input-type=module', '-e', WORK, directory]
    const limited = ['setpriv', ...limitsOf(await unit()), ...work]
    const { stdout } = await execa('unshare', ['--mount', 'sh', '-c', script, 'sh', directory, ...limited])
    expect(JSON.parse(stdout)).toEqual({ before: true, after: true, text: 'written' })
  })

  it('starts muster after Kairos’ cos-setup-boot.service', async () => {
    expect(await unit()).toMatch(/^After=.*\bcos-setup-boot\.service\b/m)
  })
})

it('the packaged systemd unit starts muster after cloud-init', async () => {
  expect(await shipped()).toMatch(/^After=cloud-init\.service cloud-init-network\.service$/m)
})

it('the manual’s installation command for systems with a read-only /usr creates a systemd unit that finds muster and other programs in /opt/bin', async () => {
  const opt = join(directory, 'opt')
  mkdirSync(join(opt, 'lib/systemd/system'), { recursive: true })
  writeFileSync(join(opt, 'lib/systemd/system/muster.service'), await shipped())
  const made = join(directory, 'muster.service')
  const [line = ''] =
    /(?<=^ +)sed .*muster\.service$/m.exec(readFileSync(join(ROOT, 'docs/other-platforms.md'), 'utf8')) ?? []
  const here = line.replace(' /opt/', ` ${opt}/`).replace('/etc/systemd/system/muster.service', made)
  await execa('sh', ['-c', here])
  expect(readFileSync(made, 'utf8')).toMatch(
    /^ExecStart=\/usr\/bin\/env PATH=\/opt\/bin:\$\{PATH\} muster up$/m,
  )
})
