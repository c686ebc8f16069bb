// @module-tag root
import { execFileSync } from 'node:child_process'
import { createHash, randomBytes } from 'node:crypto'
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, truncateSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { gzipSync, zstdCompressSync } from 'node:zlib'
import { afterEach, beforeAll, beforeEach, describe, expect, it, onTestFinished } from 'vitest'
import { until } from '../../lab/machines/until.ts'
import { imageAnswer, uploadAnswer, withRefusal } from '../../src/host/api/daemon-requests.ts'
import { noDrainer } from '../../src/host/distribution/node-drainer.ts'
import { type Content, startContent } from '../../src/host/downloads/content.ts'
import { makeFileSystem } from '../../src/host/os/images/file-system.ts'
import { addMountPoints } from '../../src/host/os/images/mount-points.ts'
import { type OsUpdater, startOsUpdater } from '../../src/host/os/os-updater.ts'
import type { SlotKind } from '../../src/host/os/slot-settings.ts'
import type { ImagePeers } from '../../src/host/os/sources/image-peers.ts'
import { UPLOAD_CHUNK_BYTES } from '../../src/host/os/sources/upload-requests.ts'
import { putFile, useSharedDirectory } from '../directories.ts'
import { containerOf, rootTree, tarOf, writeDockerArchive } from '../host/os/images/containers.ts'
import { NO_IMAGES, NO_PEERS } from '../host/os/sources/no-peers.ts'
import { laptop, type RemoteMember, startMember } from './remote-member.ts'
import { Screen } from './run.ts'

const TOKEN = 'muster1-the-secret-of-this-shop'
const sumOf = (bytes: Uint8Array): string => createHash('sha256').update(bytes).digest('hex')

const shared = useSharedDirectory()
let system: Buffer
const at = (name: string): string => join(shared, name)

beforeAll(async () => {
  await makeFileSystem(rootTree(at('root')), at('system.img'))
  await addMountPoints(at('system.img'))
  system = readFileSync(at('system.img'))
  mkdirSync(at('state/cOS'), { recursive: true })
  mkdirSync(at('oem'))
  writeFileSync(at('state/cOS/active.img'), system)
  makeDisk(at('shop-12.img'), `muster: {token: ${TOKEN}}`)
  writeFileSync(at('oem/.carries-config'), '')
})

function makeDisk(path: string, cloudConfig: string): string {
  writeFileSync(at('oem/90_custom.yaml'), cloudConfig)
  writeFileSync(path, '')
  truncateSync(path, 40 * 2 ** 20)
  const input = 'label: gpt\nstart=1MiB, size=2MiB, name=oem\nstart=3MiB, size=32MiB, name=state\n'
  execFileSync('sfdisk', ['-q', path], { input })
  for (const [name, offset, size] of [
    ['oem', 1, '2M'],
    ['state', 3, '32M'],
  ] as const) {
    const options = ['-L', `COS_${name.toUpperCase()}`, '-E', `offset=${offset * 2 ** 20}`, '-d', at(name)]
    execFileSync('mke2fs', ['-q', '-F', ...options, path, size])
  }
  return path
}

let work: string
let member: RemoteMember
let computer: ReturnType<typeof laptop>
let content: Content
let slots: OsUpdater
let peers: ImagePeers
let offsets: number[]
/** Runs before the member accepts an upload chunk. */
let onPiece: (offset: number) => Promise<void>

async function startDaemon(kind: SlotKind = 'none'): Promise<void> {
  const log = (): void => undefined
  const origin = { caFile: null, env: {} }
  content = await startContent({
    directory: join(work, 'content'),
    bytesPerSecond: null,
    origin,
    log,
    count: log,
  })
  slots = await startOsUpdater({
    directory: join(work, 'os'),
    root: work,
    env: {},
    os: {
      slots: kind,
      exec: null,
      talosNode: null,
      keys: [],
      health: { commands: [], timeoutMs: 1 },
      registries: new Map(),
    },
    markerDirectory: join(work, 'notes'),
    drainer: noDrainer('a test', log),
    content,
    peers,
    onObserved: log,
    log,
  })
}

async function stopDaemon(): Promise<void> {
  await slots.stop()
  await content.stop()
}

beforeEach(async () => {
  work = mkdtempSync(at('work-'))
  peers = { ...NO_PEERS, fetch: (sha256) => content.find(sha256) }
  offsets = []
  onPiece = async () => undefined
  await startDaemon()
  member = await startMember()
  member.daemon.image = (wanted) =>
    imageAnswer(slots.offer(wanted, new AbortController().signal), wanted.source, content)
  member.daemon.imageWarnings = (offered) => slots.warnings(offered)
  member.daemon.checkImageSize = (image) => withRefusal(slots.checkSize(image).then(() => ({})))
  member.daemon.uploads = {
    upload: (wanted) => uploadAnswer(slots.beginUpload(wanted, async () => false)),
    async uploadPiece({ body, ...piece }) {
      await onPiece(piece.offset)
      offsets.push(piece.offset)
      return await uploadAnswer(slots.addToUpload(piece, body))
    },
  }
  member.daemon.compareBlocks = ({ body, ...piece }) => withRefusal(slots.compareBlocks(piece, body))
  computer = laptop(work)
  const key = await computer.newKey('me.pem')
  member.authorize({ operators: [key.id] })
  await computer.type(['context', 'add', 'shop-12', member.address, '--key', key.file, '--yes'])
})
afterEach(stopDaemon)

const UPGRADE = ['--cluster', 'shop-12', 'upgrade']
const upgrade = (...words: string[]) => computer.type([...UPGRADE, ...words])
const targets = () =>
  member.daemon.orders.flatMap(({ command }) =>
    command.verb === 'upgrade' && !command.dryRun ? [command.target] : [],
  )
const written = (name: string, bytes: Uint8Array | string): string => putFile(join(work, name), bytes)

describe('upgrading a remote cluster from a local file', () => {
  it('uploads only the OS image from a disk image, so the disk image’s network token is not sent', async () => {
    const { code, stderr } = await upgrade(at('shop-12.img'), '--yes')
    expect(stderr).toMatch(/its token and its cloud-config stay here.*sent 0 MiB of .*\(100 %\)/s)
    expect(code).toBe(0)
    expect(targets()).toMatchObject([
      { images: [{ digest: sumOf(system), size: system.length, source: null }] },
    ])
    expect(readFileSync(at('shop-12.img')).includes(TOKEN)).toBe(true)
    expect(readFileSync((await content.find(sumOf(system))) ?? '').includes(TOKEN)).toBe(false)
    expect(readdirSync(join(work, 'os/uploads'))).toEqual(['boot'])
  })

  it('skips the upload if an earlier dry run uploaded the same OS image, even in a different compression format', async () => {
    expect((await upgrade(written('os.img.gz', gzipSync(system)), '--dry-run')).code).toBe(0)
    expect(targets()).toEqual([])
    offsets = []
    const { stderr } = await upgrade(written('os.img.zst', zstdCompressSync(system)), '--yes')
    expect(stderr).toContain('the cluster has this file already')
    expect(offsets).toEqual([])
    expect(targets()).toHaveLength(1)
  })

  it('converts a `docker save` archive into an OS image, and starts a rollout of that image', async () => {
    const archive = writeDockerArchive(
      join(work, 'docker'),
      join(work, 'os.tar'),
      containerOf([tarOf(at('root'))]),
    )
    expect((await upgrade(archive, '--yes')).code).toBe(0)
    const digest = targets()[0]?.images[0]?.digest ?? ''
    expect(digest).not.toBe(sumOf(readFileSync(archive)))
    expect(await content.find(digest)).not.toBeNull()
  })

  it('prints the step at which a conversion is', async () => {
    const archive = writeDockerArchive(
      join(work, 'docker'),
      join(work, 'os.tar'),
      containerOf([tarOf(at('root'))]),
    )
    const stderr = new Screen(false)
    const adoptLocal = content.adoptLocal.bind(content)
    // Hold the conversion in its last step.
    content.adoptLocal = async (...file) => {
      await until('the step is printed', () => stderr.text.includes('checking the image'))
      return await adoptLocal(...file)
    }
    member.daemon.imageProgress = async (source) => slots.progressOf(source)

    expect((await computer.type([...UPGRADE, archive, '--yes'], { stderr })).code).toBe(0)
    expect(stderr.text).toMatch(/building the image.*\nchecking the image\n/s)
  })

  async function restartWithSmallSlots(): Promise<void> {
    const state = join(work, 'run/initramfs/cos-state')
    mkdirSync(state, { recursive: true })
    execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=32M', 'state', state])
    onTestFinished(() => void execFileSync('umount', ['--lazy', state]))
    written('proc/cmdline', 'cos-img/filename=/cOS/active.img')
    written('proc/sys/kernel/random/boot_id', 'boot')
    await stopDaemon()
    await startDaemon('kairos')
  }

  it('does not compare the image for another architecture with this machine’s slots', async () => {
    await restartWithSmallSlots()
    const other = process.arch === 'arm64' ? 'amd64' : 'arm64'
    // The test image has a kernel for this machine, so the check of its content is left out.
    member.daemon.image = async () => ({
      ok: true,
      version: null,
      images: [{ digest: sumOf(system), size: system.length, arch: other, source: null, signature: null }],
    })

    const { code, stderr } = await upgrade(`${other}=${at('shop-12.img')}`, '--yes')
    expect(code, stderr).toBe(0)
    expect(await content.find(sumOf(system))).not.toBeNull()
  })

  it('refuses an image that is larger than a slot before the upload, and an archive after its conversion', async () => {
    await restartWithSmallSlots()
    const refusal = { code: 1, stderr: expect.stringMatching(/has \d+ MiB, but a slot holds only \d+ MiB/) }

    expect(await upgrade(at('shop-12.img'), '--yes')).toMatchObject(refusal)
    expect(offsets).toEqual([])
    const archive = writeDockerArchive(
      join(work, 'docker'),
      join(work, 'os.tar'),
      containerOf([tarOf(at('root'))]),
    )
    expect(await upgrade(archive, '--yes')).toMatchObject(refusal)
    expect(targets()).toEqual([])
  })

  it('converts an archive only once, and after a failure and the loss of its image only with --retry', async () => {
    const archive = writeDockerArchive(
      join(work, 'docker'),
      join(work, 'os.tar'),
      containerOf([tarOf(at('root'))]),
    )
    await upgrade(archive, '--yes')
    await stopDaemon()
    await startDaemon()
    await upgrade(archive, '--yes')
    const digests = () => targets().map(({ images }) => images[0]?.digest)
    const [digest = ''] = digests()
    expect(digests()).toEqual([digest, digest])

    peers.fetch = NO_PEERS.fetch
    peers.images = async () => ({ ...NO_IMAGES, failed: [{ digest, reason: 'shop-1: it did not boot' }] })
    expect(await upgrade(archive, '--yes')).toMatchObject({
      code: 1,
      stderr: expect.stringMatching(/already failed.*shop-1.*--retry/s),
    })
    expect((await upgrade(archive, '--yes', '--retry')).code).toBe(0)
    expect(digests()).toEqual([digest, digest, expect.not.stringContaining(digest)])
  })

  it('resumes an interrupted upload, even after a daemon restart', async () => {
    onPiece = async (offset) => {
      if (offset > 0) await member.stop()
    }
    const cut = await computer.type([...UPGRADE, at('system.img'), '--yes'], { timeout: AbortSignal.abort() })
    expect(cut).toMatchObject({ code: 3, stderr: expect.stringContaining('to resume the upload') })
    await stopDaemon()
    await startDaemon()
    await member.listenAgain()
    onPiece = async () => undefined
    offsets = []
    const { code, stderr } = await upgrade(at('system.img'), '--yes')
    expect(stderr).toMatch(/\d+ MiB were already uploaded/)
    expect(code).toBe(0)
    expect(offsets[0]).toBeGreaterThanOrEqual(UPLOAD_CHUNK_BYTES)
  })

  it('reconnects and restarts the upload from the beginning if the receiving member reboots during the upload', async () => {
    onPiece = async (offset) => {
      if (offset === 0) return
      onPiece = async () => undefined
      await member.stop()
      await stopDaemon()
      writeFileSync(join(work, 'os/uploads/boot'), 'another boot')
      await startDaemon()
      await member.listenAgain()
    }
    const stderr = new Screen(true)
    const { code } = await computer.type([...UPGRADE, at('system.img'), '--yes'], { stderr })
    expect(stderr.text).toMatch(/\rsent 8 MiB of .*\n.*trying again\n/)
    expect(code).toBe(0)
    expect(offsets.filter((offset) => offset < UPLOAD_CHUNK_BYTES)).toEqual([0, 4 * 2 ** 20])
  })

  it.each([
    ['a text file', () => written('shop.yaml', `token: ${TOKEN}`), /shop.yaml is a text/],
    ['an empty file', () => written('empty.img', ''), /is empty/],
    ['a missing file', () => join(work, 'shop-13.img'), /shop-13.img does not exist/],
    ['a directory', () => work, /is not a file/],
    ['a truncated archive', () => written('cut.gz', gzipSync(system).subarray(0, 4_000)), /cannot be read/],
    [
      'a disk image that has not been decompressed',
      () => written('disk.gz', gzipSync(readFileSync(at('shop-12.img')).subarray(0, 4_096))),
      /unpack it first/,
    ],
    [
      'random binary data',
      () => written('noise', Buffer.concat([Buffer.alloc(2_048), randomBytes(99)])),
      /neither a container archive.*compressed with xz/s,
    ],
    ['an archive in skopeo’s notation', () => `docker-archive:${at('os.tar')}`, /specify the path of a file/],
    [
      'an `ocifile:` reference instead of a plain path',
      () => `ocifile:${at('os.tar')}`,
      /to upload a file from this computer, pass its plain path/,
    ],
  ])('fails and uploads nothing if the argument is %s', async (_, file, expected) => {
    for (const flag of ['--dry-run', '--yes']) {
      const { code, stderr } = await upgrade(file(), flag)
      expect(stderr).toMatch(expected)
      expect(code).not.toBe(0)
    }
    expect(offsets).toEqual([])
  })

  it('names the user’s file if the daemon rejects its copy', async () => {
    const archive = written('root.tar', tarOf(at('root')))
    expect((await upgrade(archive, '--yes')).stderr).toContain(
      `the archive ${archive} contains no container image`,
    )
  })

  it('rejects an OS image without a kernel, even in a dry run', async () => {
    execFileSync('mke2fs', ['-q', '-F', join(work, 'bare.img'), '1M'])
    const { code, stderr } = await upgrade(join(work, 'bare.img'), '--dry-run')
    expect(stderr).toContain('the image has no /boot/vmlinuz')
    expect(code).toBe(1)
  })

  it('uploads nothing if the daemon would refuse the upgrade, or if the CLI runs non-interactively without --yes', async () => {
    expect((await upgrade(at('system.img'))).stderr).toContain('add --yes')
    member.daemon.answer = { ok: false, message: 'one server', hint: 'add --accept-downtime', later: false }
    expect((await upgrade(at('system.img'), '--yes')).stderr).toContain('add --accept-downtime')
    expect(offsets).toEqual([])
  })

  it('can be prepared with `muster image extract`, which copies the OS image out of a disk image and prints the OS image’s digest', async () => {
    const file = join(work, 'system.img')
    const { stdout } = await computer.type(['image', 'extract', at('shop-12.img'), file])
    expect(stdout).toContain(`http://SERVER/system.img@sha256:${sumOf(system)}`)
    expect(sumOf(readFileSync(file))).toBe(sumOf(system))
    expect((await computer.type(['image', 'extract', at('shop-12.img'), file])).stderr).toContain(
      'already exists',
    )
  })
})

describe('an OS image upload to a member that has an older image', () => {
  let next: Buffer
  beforeEach(() => {
    const old = Buffer.concat([system, randomBytes(10 * 2 ** 20)])
    mkdirSync(join(work, 'run/initramfs/cos-state/cOS'), { recursive: true })
    written('run/initramfs/cos-state/cOS/passive.img', old)
    next = Buffer.concat([system, randomBytes(1.5 * 2 ** 20), old.subarray(system.length)])
  })

  it('sends only the blocks that differ between the two images, and reports the size sent', async () => {
    const { code, stderr } = await upgrade(written('next.img', next), '--dry-run')
    expect(stderr).toMatch(/sent 2 MiB of changes for (\d+) MiB of \1 MiB \(100 %\)/)
    expect(code).toBe(0)
    expect(await content.find(sumOf(next))).not.toBeNull()
  })

  it('succeeds even if the member’s daemon restarts just before it receives the changed blocks', async () => {
    onPiece = async () => {
      onPiece = async () => undefined
      await stopDaemon()
      await startDaemon()
    }
    expect((await upgrade(written('next.img', next), '--yes')).code).toBe(0)
    expect(targets()).toMatchObject([{ images: [{ digest: sumOf(next) }] }])
  })
})

describe('muster upgrade --with-config', () => {
  async function diskWith(keys: string, network = member.daemon.status().cluster.network): Promise<string> {
    const token = (await computer.type(['token', 'new', '--expect', '3', '--network', network])).stdout.trim()
    return makeDisk(
      join(work, 'disk.img'),
      `#cloud-config\nmuster: {token: ${token}}\n${keys.replace('PACKED', gzipSync(token).toString('base64'))}`,
    )
  }

  it('uploads an OS image that includes the new cloud-config settings but not the network token', async () => {
    const disk = await diskWith('users: [{name: anna, passwd: s3cret}]')
    const { stderr } = await upgrade(disk, '--with-config', '--yes')
    expect(stderr).toMatch(/including local edits.*adds the account anna.*sent 0 MiB/s)
    expect(stderr).not.toContain('s3cret')
    await computer.type(['image', 'extract', disk, join(work, 'signed.img'), '--with-config'])
    const sent = readFileSync(join(work, 'signed.img'))
    expect(targets()).toMatchObject([{ images: [{ digest: sumOf(sent) }] }])
    expect([sent.includes('s3cret'), sent.includes('muster1')]).toEqual([true, false])
  })

  it.each([
    [
      'a disk image with another cluster’s cloud-config',
      () => diskWith('', 'other'),
      'network settings of other, but this cluster’s network is',
    ],
    [
      'a disk image that has the network token in a gzipped write_files entry',
      () => diskWith('write_files: [{path: /etc/a, encoding: gz+b64, content: PACKED}]'),
      'must not be uploaded',
    ],
    ['a disk image from an older muster release', async () => at('shop-12.img'), 'of this release'],
    ['a container image', async () => 'docker://registry.example.org/os:2', 'requires a disk image'],
  ])('fails and uploads nothing if given %s', async (_, image, words) => {
    expect((await upgrade(await image(), '--with-config', '--yes')).stderr).toContain(words)
    expect([offsets, targets()]).toEqual([[], []])
  })
})

it('`muster upgrade --dry-run` warns that the new image drops a persistent directory of the running one', async () => {
  putFile(join(work, 'etc/initramfs-tools/scripts/slots'), '')
  putFile(join(work, 'etc/cos/persistent'), '/data\n')
  const { stderr } = await computer.type(['--cluster', 'shop-12', 'upgrade', at('shop-12.img'), '--dry-run'])
  expect(stderr).toContain('warning: /data is not persistent in the new image')
})

it('`muster upgrade` says that it cannot tell whether an image URL keeps k3s and a persistent directory', async () => {
  for (const file of ['etc/initramfs-tools/scripts/slots', 'usr/bin/k3s']) putFile(join(work, file), '')
  putFile(join(work, 'etc/cos/persistent'), '/data\n')
  const url = `https://files.example/os.img@sha256:${'ab'.repeat(32)}`
  const { stderr } = await computer.type(['--cluster', 'shop-12', 'upgrade', url, '--dry-run'])
  expect(stderr).toContain('cannot tell whether it keeps k3s, the persistent directory /data')
})

it('`muster upgrade` names ENV, VOLUME and CMD, even if it has converted the same layers before', async () => {
  const layers = [tarOf(at('root'))]
  const warningsFor = async (name: string, instructions: object): Promise<string> => {
    const archive = writeDockerArchive(
      join(work, name),
      join(work, `${name}.tar`),
      containerOf(layers, { instructions }),
    )
    return (await upgrade(archive, '--dry-run')).stderr
  }
  expect(await warningsFor('base', { Env: ['PATH=/bin'], Cmd: ['bash'] })).not.toMatch(/ENV|CMD/)
  const warnings = await warningsFor('own', {
    Env: ['SITE=north'],
    Volumes: { '/data': {}, '/srv': {} },
    Cmd: ['till'],
  })
  expect(warnings).toMatch(/variables SITE, .*VOLUME does not make \/data persistent.*CMD/s)
  expect(warnings).not.toContain('north')
})
