import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { parseImage } from '../../src/cli/rollout/image-arguments.ts'
import { DEFAULT_ROLLOUT_POLICY } from '../../src/core/plan/os.ts'
import { readyStatus } from '../host/api/fixtures.ts'
import { useDaemon } from './daemon.ts'
import { documentOf, run } from './run.ts'

const lab = useDaemon({ isStarted: true })
const SUM = 'a'.repeat(64)
const IMAGE_URL = 'https://files.example.org/os-v2.img'
const IMAGE = `${IMAGE_URL}@sha256:${SUM}`
const ordered = () =>
  lab()
    .daemon.orders.map(({ command }) => command)
    .filter((command) => !('dryRun' in command))
const upgrade = (...words: string[]) => run(['upgrade', ...words, '--socket', lab().socket])

describe('muster upgrade', () => {
  it('sends the OS image’s URL and rollout options such as --canary and --window to the daemon', async () => {
    const flags = ['--named', 'v2', '--canary', '1', '--max-unavailable', '3', '--health-deadline', '5m']
    const { code, stderr } = await upgrade(
      IMAGE,
      ...flags,
      '--window',
      '02:00-05:00',
      '--accept-downtime',
      '--yes',
    )
    expect(stderr).toBe('')
    expect(code).toBe(0)
    expect(lab().daemon.orders[0]?.command).toEqual({
      verb: 'upgrade',
      target: {
        version: 'v2',
        images: [{ digest: SUM, arch: null, size: null, source: IMAGE_URL, signature: null }],
      },
      policy: {
        canary: 1,
        maxUnavailable: 3,
        acceptDowntime: true,
        healthDeadlineMs: 300_000,
        snapshot: false,
        window: '02:00-05:00',
      },
    })
  })

  it.each([
    ['k3s with its embedded etcd', 'k3s', 1, true],
    ['k3s with an external datastore', 'k3s', 0, false],
    ['k0s', 'k0s', 1, false],
  ])(
    'asks for the snapshot of a rollback only if the cluster can restore it: %s',
    async (_, kind, count, snapshot) => {
      const members = Array(count).fill({ name: 'rack-1', voter: true, healthy: true })
      const status = readyStatus()
      lab().daemon.setStatus({ ...status, distribution: { ...status.distribution, kind, members } })
      await upgrade(IMAGE, '--yes')
      expect(ordered()).toMatchObject([{ policy: { snapshot } }])
    },
  )

  it('accepts one image and signature per architecture', async () => {
    const [first, second] = ['one', 'two'].map((name) => {
      const path = join(lab().directory, `${name}.minisig`)
      writeFileSync(path, `signature ${name}`)
      return path
    })
    const arm = `arm64=${IMAGE_URL}@sha256:${'b'.repeat(64)}`
    const { code } = await upgrade(`amd64=${IMAGE}`, arm, '--signature', first ?? '', second ?? '', '--yes')
    expect(code).toBe(0)
    expect(lab().daemon.orders[0]?.command).toMatchObject({
      target: {
        images: [
          { arch: 'amd64', signature: 'signature one' },
          { arch: 'arm64', signature: 'signature two' },
        ],
      },
      policy: DEFAULT_ROLLOUT_POLICY,
    })
  })

  const made = { digest: SUM, arch: 'amd64', size: 7, source: 'docker://r.test/os@sha256:1', signature: null }

  it('asks the daemon to convert a docker:// container image into an OS image, and starts a rollout of that OS image', async () => {
    lab().daemon.imageAnswer = { ok: true, version: 'v7', images: [made] }
    const words = ['docker://r.test/os:latest', '--arch', 'amd64', 'arm64', '--yes']
    const { code, stderr } = await upgrade(...words)
    expect(stderr).toMatch(/resolving docker:/)
    expect(code).toBe(0)
    const source = 'docker://r.test/os:latest'
    expect(lab().daemon.images).toEqual([{ source, architectures: ['amd64', 'arm64'], signature: null }])
    expect(ordered()).toMatchObject([{ target: { version: 'v7', images: [made] } }])
  })

  it('downloads no OS image, and says why, if no machine has A/B slots to upgrade', async () => {
    const message = 'no machine in this cluster has A/B slots to upgrade'
    lab().daemon.answer = { ok: false, message, hint: 'see `muster doctor`', later: false }
    expect((await upgrade('docker://r.test/os:latest', '--yes')).stderr).toContain(message)
    expect(lab().daemon.images).toEqual([])
  })

  it.each(['oci:r.test/os:1', 'ocifile:/os.tar', 'ocidir:/os:v1', 'dir:/root', 'file:/os.img', 'ref:dup'])(
    'exits with 1 and starts no rollout if the daemon cannot find the image %j',
    async (source) => {
      const { code, stderr } = await upgrade(source, '--yes')
      expect(code).toBe(1)
      expect(stderr).toMatch(/there is no such image/)
      expect(lab().daemon.images).toHaveLength(1)
      expect(ordered()).toEqual([])
    },
  )

  it('reports "there is no such image" in a dry run for a missing container image, even if the image name is very long', async () => {
    const { code, stderr } = await upgrade(`docker://r.test/${'os/'.repeat(100)}os:latest`, '--dry-run')
    expect(code).toBe(1)
    expect(stderr).toContain('there is no such image')
  })

  it('shows in a dry run that the leader would be upgraded after all other servers', async () => {
    const ran = await upgrade(IMAGE, '--named', 'v2', '--dry-run', '--json')
    expect(ran.code).toBe(0)
    const { order } = documentOf(ran) as { order: { name: string; role: string }[] }
    const { nodes, cluster } = readyStatus()
    const servers = order.filter(({ role }) => role === 'server').map(({ name }) => name)
    expect(servers.at(-1)).toBe(nodes.find(({ id }) => id === cluster.leader)?.name)
    expect(order.findLastIndex(({ role }) => role === 'server')).toBe(servers.length - 1)
    expect(lab().daemon.orders.map(({ command }) => command)).toEqual([
      expect.objectContaining({ verb: 'upgrade', dryRun: true }),
    ])
  })

  it('lists the machines in upgrade order, with the canary machines first, if --dry-run is given', async () => {
    lab().daemon.answer = {
      ok: true,
      message: 'nothing stands in the way of the upgrade',
      hint: null,
      later: false,
    }
    const { stdout } = await upgrade(IMAGE, '--named', 'v2', '--canary', '2', '--dry-run')
    expect(`\n${stdout}`).toBe(`
v2 goes to every machine that boots from images, in this order:
  rack-4 (agent): unknown → v2
  rack-1 (server): unknown → v2
then the rollout waits for \`muster rollout resume\`, and continues:
  rack-3 (server): unknown → v2
  rack-2 (server): unknown → v2
nothing stands in the way of the upgrade
`)
  })

  it('exits with 1 and prints the daemon’s reason if the daemon refuses the upgrade in a dry run', async () => {
    lab().daemon.answer = { ok: false, message: 'no quorum', hint: 'add servers', later: false }
    const { code, stdout, stderr } = await upgrade(IMAGE, '--dry-run')
    expect(code).toBe(1)
    // Printing the upgrade order would suggest that the upgrade can proceed.
    expect(stdout).toBe('')
    expect(stderr).toBe('muster: no quorum\n  hint: add servers\n')
    expect(documentOf(await upgrade(IMAGE, '--dry-run', '--json'))).toMatchObject({
      error: { message: 'no quorum' },
      order: expect.any(Array),
    })
  })

  it.for<readonly [string, string[], string]>([
    ['an image URL without a digest', [IMAGE_URL], 'is not an image'],
    ['a k3s version instead of an image', ['v1.34.1+k3s1'], '`muster k3s upgrade VERSION`'],
    ['a malformed digest', [`${IMAGE_URL}@sha256:abc`], 'is not an image'],
    [
      'a container image plus a second image',
      [IMAGE, 'docker://registry.example.org/os:v2'],
      'must be the only image',
    ],
    ['a bare word that is neither a file nor a URL', ['dup'], 'ref:WORDS'],
    ['--arch without a container image', [IMAGE, '--arch', 'arm64'], '--arch'],
    ['an overlong version name in --named', [IMAGE, '--named', 'v'.repeat(257)], '--named'],
    ['a malformed --health-deadline', [IMAGE, '--health-deadline', 'soon'], 'not a duration'],
    ['a --health-deadline of only 1 s', [IMAGE, '--health-deadline', '1s'], '--health-deadline: '],
    ['a --canary count above 64', [IMAGE, '--canary', '65'], '--canary: '],
    ['a malformed --window', [IMAGE, '--window', 'nights'], '--window: must be hours such as'],
    ['a zero-length --window', [IMAGE, '--window', '02:00-02:00'], '--window: must not begin and end'],
    ['a --signature file that does not exist', [IMAGE, '--signature', '/nowhere'], 'cannot be read'],
    [
      'fewer signatures than images',
      [IMAGE, `arm64=${IMAGE}`, '--signature', '/dev/null'],
      'images (2) does not match the number of signatures (1)',
    ],
  ])('exits with 2 and an explanation when given %s', async ([, words, expected]) => {
    const { code, stderr } = await upgrade(...words, '--yes')
    expect(code).toBe(2)
    expect(stderr).toContain(expected)
  })

  it('parses an OS image argument of the form URL@sha256:DIGEST for randomly generated HTTP and HTTPS URLs', async () => {
    await fc.assert(
      fc.property(
        fc.webUrl({ validSchemes: ['https', 'http'] }),
        fc.constantFrom(null, 'amd64', 'arm64'),
        (url, arch) => {
          fc.pre(url.length < 900 && !url.includes('@'))
          const word = `${arch === null ? '' : `${arch}=`}${url}@sha256:${SUM}`
          expect(parseImage(word, null)).toEqual({
            digest: SUM,
            arch,
            size: null,
            source: url,
            signature: null,
          })
          expect(() => parseImage(`${word} `, null)).toThrow('is not an image')
        },
      ),
    )
  })
})

describe('repeating `muster upgrade` with the same OS image', () => {
  it('starts no second rollout if the first rollout is still in progress', async () => {
    const target = { version: 'v2', images: [parseImage(IMAGE, null)] }
    lab().daemon.pastUpgrades = () => ({
      underWay: { target, policy: DEFAULT_ROLLOUT_POLICY, isPaused: false, isChanging: true },
      failed: [],
    })
    for (const flag of ['--yes', '--dry-run'])
      expect(await upgrade(IMAGE, flag)).toMatchObject({
        code: 0,
        stdout: expect.stringContaining('already under way'),
      })
    expect(await upgrade(IMAGE, '--yes', '--window=02:00-05:00')).toMatchObject({
      code: 1,
      stderr: expect.stringContaining('rollout limit'),
    })
    expect(lab().daemon.orders).toEqual([])
  })

  it('exits with 1 if the first rollout is paused', async () => {
    const target = { version: 'v2', images: [parseImage(IMAGE, null)] }
    lab().daemon.pastUpgrades = () => ({
      underWay: { target, policy: DEFAULT_ROLLOUT_POLICY, isPaused: true, isChanging: false },
      failed: [],
    })
    expect(await upgrade(IMAGE, '--yes')).toMatchObject({
      code: 1,
      stderr: expect.stringContaining('paused'),
    })
  })

  it('requires --retry if the earlier rollout of that image has failed', async () => {
    lab().daemon.pastUpgrades = () => ({
      underWay: null,
      failed: [{ digest: SUM, reason: 'rack-2: no boot' }],
    })
    for (const flag of ['--yes', '--dry-run'])
      expect(await upgrade(IMAGE, flag)).toMatchObject({
        code: 1,
        stderr: expect.stringMatching(/no boot.*--retry/s),
      })
    await upgrade(IMAGE, '--yes', '--retry')
    expect(lab().daemon.orders).toMatchObject([
      { command: { verb: 'upgrade' }, by: { basis: { osRollout: 0 } } },
    ])
  })
})

describe('muster upgrade --yes --json', () => {
  function report(number: number, state: 'done' | 'halted', digest: string): void {
    const status = readyStatus()
    lab().daemon.current = {
      ...status,
      nodes: status.nodes.map((node) => ({ ...node, os: { ...node.os, digest } })),
      rollout: { kind: 'os', number, state, reason: 'no disk', target: 'v2', isBack: false, nodes: [] },
    }
  }

  it.for([
    ['done', false],
    ['halted', true],
  ] as const)(
    'reports `changed` as $1 if all machines already run the requested OS image and the last rollout’s state is $0',
    async ([state, changed]) => {
      report(1, state, SUM)
      expect(documentOf(await upgrade(IMAGE, '--yes', '--json'))).toMatchObject({ changed })
      expect(ordered()).toHaveLength(Number(changed))
    },
  )

  it.for([
    ['0 if --wait is given and the rollout succeeds', 'done', SUM, 0, '"changed": true'],
    ['1 if --wait is given and the rollout halts', 'halted', 'old', 1, 'is halted: no disk'],
    [
      '1 if --wait is given and the machines run the wrong OS image after the rollout',
      'done',
      'another',
      1,
      'not all machines report this image',
    ],
  ] as const)('exits with %s', async ([_, state, digest, code, text]) => {
    lab().daemon.onOrder = () => report(1, state, digest)
    expect(await upgrade(IMAGE, '--yes', '--wait', '--json')).toMatchObject({
      code,
      stdout: expect.stringContaining(text),
    })
  })
})
