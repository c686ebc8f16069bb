// @module-tag e2fsprogs
/** Uses a real origin server, content store and image checks, with file-based Kairos slots. */
import { execFileSync } from 'node:child_process'
import { readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it, vi } from 'vitest'
import type { ObservedOsState, OsRelease } from '../../../../src/core/plan/os.ts'
import type { MinisignKey } from '../../../../src/host/os/images/minisign.ts'
import { SlotController } from '../../../../src/host/os/slot-controller.ts'
import { fetchImage } from '../../../../src/host/os/sources/fetch-image.ts'
import { delayMissingImage } from '../../../../src/host/os/sources/missing-image.ts'
import { eventually } from '../../../eventually.ts'
import { type ContentNode, makeNodes, type Nodes, sha256, type TestOrigin } from '../../downloads/nodes.ts'
import { imageBuilder, KairosTestMachine } from '../engines/kairos/machines.ts'
import { bootableTree } from '../images/containers.ts'
import { newSigner } from '../images/signer.ts'
import { NO_CHECKS } from '../two-slots.ts'

const SIGNER = newSigner()
const buildImage = imageBuilder()

let nodes: Nodes
let node: ContentNode
let machine: KairosTestMachine
let good: Buffer
let withoutKernel: Buffer
let origin: TestOrigin
let slots: SlotController | null = null
let facts: ObservedOsState | null

beforeAll(async () => {
  nodes = makeNodes()
  node = await nodes.start()
  const directory = await nodes.directory()
  const make = (name: string, change: (root: string) => void = () => undefined): Buffer => {
    const root = bootableTree(join(directory, name))
    change(root)
    const path = join(directory, `${name}.img`)
    execFileSync('mke2fs', ['-q', '-t', 'ext2', '-d', root, path, '2M'])
    return readFileSync(path)
  }
  good = make('good')
  withoutKernel = make('without-kernel', (root) => rmSync(join(root, 'boot/vmlinuz-6.1')))
  const installed = await buildImage('v1')
  machine = await KairosTestMachine.installed('muster', installed, installed)
})
afterAll(async () => {
  await machine?.remove()
  await nodes?.end()
})
beforeEach(async () => {
  origin = await nodes.origin(good)
  machine.steps.length = 0
  machine.free = null
  facts = null
})
afterEach(async () => {
  await slots?.stop()
  await origin?.kill()
})

type Image = OsRelease['images'][number]

/** Requests staging, as the plan would. */
async function stage(
  image: Partial<Image>,
  by: { readonly arch?: string; readonly keys?: readonly MinisignKey[] } = {},
): Promise<void> {
  const directory = await nodes.directory()
  const engine = machine.engine()
  slots = new SlotController({
    ...NO_CHECKS,
    engine,
    name: 'kairos',
    directory,
    drainer: { drain: async () => true, uncordon: async () => undefined },
    prepare: async (target, signal, onProgress) => {
      using waitOptions = delayMissingImage(onProgress)
      const { ensure } = node.content
      const fetching = { directory, env: {}, keys: [], arch: 'x64', ensure, signal, ...by }
      return await fetchImage(target, { ...fetching, progress: waitOptions.onProgress })
    },
    reboot: () => Promise.reject(new Error('it was to go down')),
    health: { failure: () => null, stop: async () => undefined },
    onObserved: (expectFacts) => {
      facts = expectFacts
    },
    log: () => undefined,
    pollMs: 50,
  })
  await eventually(() => expect(facts).not.toBeNull())
  const wanted: Image = {
    ...{ digest: sha256(good), arch: null, size: null, source: origin.url, signature: null },
    ...image,
  }
  const target = { version: 'v2', images: [wanted] }
  slots.apply({ number: 1, target, window: null, step: { kind: 'stage' } })
}

const expectFacts = (wanted: Partial<ObservedOsState>) =>
  vi.waitFor(() => expect(facts).toMatchObject(wanted), { timeout: 120_000, interval: 50 })

describe('staging an OS image', () => {
  it.each<[string, () => Parameters<typeof stage>, RegExp]>([
    ['the image does not match the expected digest', () => [{ digest: 'a'.repeat(64) }], /a{8}/],
    ['a required signature is missing', () => [{}, { keys: [SIGNER.key] }], /not signed/],
    [
      'the signature does not match the image',
      () => [{ signature: SIGNER.sign('another') }, { keys: [SIGNER.key] }],
      /signature does not match the image/,
    ],
    [
      'the rollout has no image for the machine’s CPU architecture',
      () => [{ arch: 'arm64' }],
      /no image for amd64, only for arm64/,
    ],
    [
      'the image’s kernel is for another CPU architecture',
      () => [{}, { arch: 'arm64' }],
      /kernel is for x64, but this machine is arm64/,
    ],
  ])('reports a problem and leaves the slots unchanged if %s', async (_, given, reason) => {
    await stage(...given())
    await expectFacts({ problem: expect.stringMatching(reason), staged: null })
    expect(machine.steps).toEqual([])
  })

  it('reports a problem if the image exceeds the 16 GiB limit for transfers between machines', async () => {
    const size = 17 * 1024 ** 3
    const problem = expect.stringMatching(/v2.* has 17\.0 GiB, but machines share only files of up to 16 GiB/)
    await stage({ size })
    await expectFacts({ problem, staged: null })
    await slots?.stop()
    origin.behaviour = (_request, response) => {
      response.writeHead(200, { 'content-length': size })
      response.write('x', () => response.destroy())
      return true
    }
    await stage({ digest: 'c'.repeat(64) })
    await expectFacts({ problem, staged: null })
    expect(machine.steps).toEqual([])
  })

  it('reports a problem and leaves the slots unchanged if the image does not fit on the disk', async () => {
    machine.free = 1024 * 1024
    await stage({})
    await expectFacts({
      problem: expect.stringMatching(/has 1 MiB free, but \d+ MiB are needed/),
      staged: null,
    })
    // Staging first removes the leftovers of earlier attempts.
    expect(machine.steps.filter((step) => step !== 'remove')).toEqual([])
  })

  it('reports a problem and leaves the slots unchanged if the image has no kernel', async () => {
    origin.content = withoutKernel
    await stage({ digest: sha256(withoutKernel) })
    await expectFacts({ problem: expect.stringMatching(/has no \/boot\/vmlinuz/), staged: null })
    expect(machine.steps).toEqual([])
  })

  it('reports a problem if the download is interrupted, and succeeds once a retry completes the download', async () => {
    const bytes = Buffer.concat([good, Buffer.alloc(1)])
    origin.content = bytes
    const interruptResponse: TestOrigin['behaviour'] = (_request, response) => {
      response.writeHead(200, { 'content-length': bytes.length })
      response.write(bytes.subarray(0, 1024 * 1024), () => response.destroy())
      return true
    }
    origin.behaviour = interruptResponse
    await stage({ digest: 'b'.repeat(64) })
    await expectFacts({ problem: expect.stringMatching(/the connection broke/), staged: null })
    expect(machine.steps).toEqual([])
    await slots?.stop()

    origin.behaviour = (request, response) => {
      origin.behaviour = null
      return interruptResponse(request, response)
    }
    await stage({ digest: sha256(bytes) })
    await expectFacts({ problem: null, staged: 1 })
  })
})
