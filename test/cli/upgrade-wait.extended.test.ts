import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterEach, expect, it, vi } from 'vitest'
import type { StatusRollout } from '../../src/core/status/status.ts'
import { defined } from '../defined.ts'
import { useEmptyDirectory } from '../directories.ts'
import { eventually } from '../eventually.ts'
import { readyStatus } from '../host/api/fixtures.ts'
import { laptop, startMember } from './remote-member.ts'
import { Screen } from './run.ts'

const SUM = 'a'.repeat(64)
const HOSTS = ['127.0.0.1', '127.0.0.2']
const directory = useEmptyDirectory()
afterEach(() => vi.restoreAllMocks())

/** Starts `muster upgrade --wait` with an uploaded image, against two servers of which the context lists `listed`. */
async function upgrading(listed: number) {
  const { type, newKey } = laptop(directory)
  const key = await newKey('me.pem')
  const first = await startMember()
  const second = await startMember(Number(first.address.split(':')[1]), HOSTS[1])
  const members = [first, second]
  const report = (state: StatusRollout['state'] | null): void => {
    const node = defined(readyStatus().nodes[0])
    const os = { ...node.os, digest: state === 'done' ? SUM : null }
    const nodes = members.map(({ id }, at) => ({
      ...node,
      id,
      os,
      name: `rack-${at + 1}`,
      lanAddress: HOSTS[at],
    }))
    const rollout: StatusRollout | null = state && {
      kind: 'os',
      number: 1,
      state,
      reason: null,
      target: 'v2',
      isBack: false,
      nodes: [],
    }
    for (const { daemon } of members) daemon.current = { ...daemon.current, nodes, rollout }
  }
  report(null)
  const images = [{ digest: SUM, arch: null, size: 1, source: 'file:///os.img', signature: null }]
  for (const member of members) {
    member.authorize({ operators: [key.id] })
    member.daemon.imageAnswer = { ok: true, version: 'v2', images }
    member.daemon.onOrder = () => {
      if (member.daemon.orders.some(({ command }) => !('dryRun' in command))) report('running')
    }
  }
  const addresses = members.slice(0, listed).map(({ address }) => address)
  await type(['context', 'add', 'shop', ...addresses, '--key', key.file, '--yes'])
  const image = join(directory, 'os.img')
  writeFileSync(image, Buffer.alloc(4_096))
  const stderr = new Screen()
  const ended = type(['--cluster', 'shop', 'upgrade', image, '--yes', '--wait'], { stderr })
  const untilLastLine = (text: string) =>
    eventually(() => expect(stderr.text.trimEnd().split('\n').at(-1)).toContain(text))
  await Promise.race([
    untilLastLine('waiting: the rollout of v2'),
    ended.then(() => expect.fail(stderr.text)),
  ])
  const connected = defined(
    members.find(({ daemon }) => daemon.orders.some(({ command }) => !('dryRun' in command))),
  )
  return { members, connected, report, stderr, ended, untilLastLine }
}

it.for([1, 2])(
  '`upgrade --wait` uses another server while the one that got the image reboots, with %i saved addresses',
  async (listed) => {
    const { connected, report, stderr, ended } = await upgrading(listed)
    await connected.stop()
    report('done')
    expect((await ended).code).toBe(0)
    expect(stderr.text.match(/waiting:/g)).toHaveLength(1)
  },
)

it('`upgrade --wait` reports a lasting outage, and shows the rollout again afterwards', async () => {
  const { members, connected, report, ended, untilLastLine } = await upgrading(2)
  for (const member of members) await member.stop()
  const now = performance.now.bind(performance)
  vi.spyOn(performance, 'now').mockImplementation(() => now() + 60_000)
  await untilLastLine('no member of shop answers')
  await connected.listenAgain()
  await untilLastLine('waiting: the rollout of v2')
  report('done')
  expect((await ended).code).toBe(0)
})
