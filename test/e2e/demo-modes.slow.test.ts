import { readFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { expect, it } from 'vitest'
import { installK3s } from '../../lab/k3s/install.ts'
import { getJson } from '../../lab/machines/api.ts'
import { cleanStale } from '../../lab/machines/registry.ts'
import { until } from '../../lab/machines/until.ts'
import { hostArchitecture } from '../../src/host/distribution/kubernetes/binary/elf.ts'
import { makeNodes, sha256 } from '../host/downloads/nodes.ts'
import { directoryOf, MODES, runDemo, start, startWith } from './demo.ts'

it.for(MODES)(
  '`npm run demo` with the options $mode succeeds and prints the output line expected for those options',
  { timeout: 900_000 },
  async ({ mode, shows }) => {
    expect(await runDemo(...mode)).toContain(shows)
  },
)

it('`npm run demo` uses a downloaded k3s if its checksum matches, and otherwise falls back to a fake k3s and says why', async ({
  onTestFinished,
}) => {
  const nodes = makeNodes()
  onTestFinished(() => nodes.end())
  const version = 'v1.33.10+k3s1'
  const bytes = readFileSync(await installK3s(join(await nodes.directory(), 'k3s'), { version }))
  const mirror = await nodes.origin(bytes)
  const outputWith = async (checksum: string): Promise<string> => {
    const MUSTER_K3S_TESTED = `${version} ${hostArchitecture()}=${checksum}`
    const demo = startWith(
      { MUSTER_K3S_MIRROR: mirror.url, MUSTER_K3S_TESTED },
      ...['--json', '--nodes', '1', '--distribution', 'k3s'],
    )
    expect(await demo.ended, demo.output()).toBe(0)
    return demo.output()
  }
  const right = await outputWith(sha256(bytes))
  expect(right).toContain(`k3s ${version} has the expected checksum`)
  expect(right).not.toContain('a fake takes the place of k3s')
  expect(await outputWith('0'.repeat(64))).toMatch(/a fake takes the place of k3s: .* has the SHA-256/)
})

it('`npm run demo` with --keep leaves its cluster running after the command exits', async () => {
  const demo = start('--json', '--nodes', '1', '--keep')
  const directory = await until('the demo’s lab exists', () => directoryOf(demo.process.pid))
  try {
    expect(await demo.ended, demo.output()).toBe(0)
    const { processes } = JSON.parse(readFileSync(join(directory, 'lab.json'), 'utf8'))
    const socket = `/proc/${processes[0].pid}/root/run/muster.sock`
    expect(await getJson(socket, '/v1/status')).toMatchObject({ self: { stage: 'ready' } })
  } finally {
    // Clean up as --clean does.
    const own = basename(directory).replace('muster-lab-', '')
    expect(cleanStale(own, { alsoKept: true })).toEqual([directory])
  }
})

it('every flag of `npm run demo` that docs/compose.md lists has a test', () => {
  const page = readFileSync(join(import.meta.dirname, '../../docs/compose.md'), 'utf8')
  const rows = page.split('\n').filter((line) => line.startsWith('| `--'))
  const named = new Set(rows.join('\n').match(/--[a-z][a-z0-9-]*/g))
  const tested = MODES.flatMap(({ mode }) => mode.filter((word) => word.startsWith('--')))
  // --k3s-bin needs a real k3s, so test/k3s/demo.test.ts tests it.
  expect([...named].sort()).toEqual([...tested, '--json', '--keep', '--k3s-bin'].sort())
})

it('the plain `npm run demo` forms a cluster, kills the leader, and then upgrades every machine', async () => {
  const demo = start()
  const output = await demo.stdout
  expect(await demo.ended, output).toBe(0)
  expect(output).toMatch(/in namespaces.*agree on a new leader.*every machine boots v2.*What to try next/s)
})
