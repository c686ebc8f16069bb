import { execFileSync } from 'node:child_process'
import { existsSync, mkdirSync, readdirSync, readFileSync, statSync, truncateSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { withOciLayout } from '../../../../src/host/os/engines/oci-layout.ts'
import { systemShell } from '../../../../src/host/os/shell.ts'
import { putFile, testDirectory } from '../../../directories.ts'
import { BootcFake, RpmOstreeFake } from './deployments.ts'
import { by, type FakeOs, type ToolFake } from './fake.ts'
import { KairosAgentFake } from './fakes.ts'

const LAYOUT = '/var/cache/muster/os-'

it.each<[string, () => FakeOs, string]>([
  ['bootc', () => new BootcFake(), `bootc switch --retain --transport oci ${LAYOUT}`],
  ['rpm-ostree', () => new RpmOstreeFake(), `ostree-unverified-image:oci:${LAYOUT}`],
  ['kairos-agent', () => new KairosAgentFake(), 'kairos-agent upgrade --source ocifile:/content/os:v2'],
])(
  'an OS upgrade through %s installs an image from an OCI archive, and the machine then boots that image',
  async (_, make, reported) => {
    const machine = make()
    onTestFinished(() => machine.remove())
    // Unpacking is tested separately below.
    const programs: Record<string, ToolFake> = machine.programs
    programs.sh = () => 'ustar'
    programs.rm = () => ''
    const target = by(null, 'v2', '/content/os:v2')
    await (await machine.engine()).stage(target)
    await (await machine.engine()).arm({ attempt: 1, digest: target.digest })
    expect(machine.called.join('\n')).toContain(reported)
    expect(await machine.boot()).toBe('v2')
    expect((await (await machine.engine()).status()).booted.digest).toBe(target.digest)
  },
)

it('an OS upgrade from an OCI archive unpacks the archive into a private directory, and removes that directory afterwards', {
  tags: ['root'],
}, async () => {
  const directory = testDirectory()
  const archive = join(directory, 'os.tar')
  putFile(join(directory, 'image/index.json'), '{}')
  execFileSync('tar', ['-cf', archive, '-C', join(directory, 'image'), '.'])
  const place = join(directory, 'cache')
  // Simulate a directory that a killed daemon left behind.
  mkdirSync(join(place, 'os-before'), { recursive: true })
  const shell = systemShell({ env: process.env, markerDirectory: directory })
  const seen = await withOciLayout(
    shell,
    by(null, 'v2', archive),
    async (layout) => {
      const { mode, uid } = statSync(layout)
      const text = readFileSync(join(layout, 'index.json'), 'utf8')
      return { layout, text, mode: mode & 0o777, uid }
    },
    place,
  )
  const nobody = Number(execFileSync('id', ['-u', 'nobody'], { encoding: 'utf8' }))
  expect(seen).toMatchObject({ text: '{}', mode: 0o700, uid: nobody })
  expect([existsSync(seen.layout), existsSync(join(place, 'os-before'))]).toEqual([false, false])
})

it.each([
  ['the archive is truncated', 20_000, /exited with code 2/],
  ['the update tool fails', null, /the tool fails/],
])('an OS upgrade leaves no unpacked files behind if %s', { tags: ['root'] }, async (_, bytes, error) => {
  const directory = testDirectory()
  const archive = join(directory, 'os.tar')
  putFile(join(directory, 'image/layer'), Buffer.alloc(100_000))
  execFileSync('tar', ['-cf', archive, '-C', join(directory, 'image'), '.'])
  if (bytes !== null) truncateSync(archive, bytes)
  const shell = systemShell({ env: process.env, markerDirectory: directory })
  const cache = join(directory, 'cache')

  const installed = withOciLayout(
    shell,
    by(null, 'v2', archive),
    () => Promise.reject(new Error('the tool fails')),
    cache,
  )

  await expect(installed).rejects.toThrow(error)
  expect(readdirSync(cache)).toEqual([])
})
