import { beforeEach, expect, it } from 'vitest'
import type { Volume } from '../../src/core/status/apps/volumes.ts'
import { node } from '../host/api/fixtures.ts'
import { useDaemon } from './daemon.ts'
import { run } from './run.ts'

const lab = useDaemon()
const withSocket = (...words: string[]): string[] => [...words, '--socket', lab().socket]
const promptOf = async (...words: string[]): Promise<string> =>
  (await run(withSocket(...words), { isInteractive: true, stdin: 'n\n' })).stderr

const volume = (claim: string, machine: string): Volume => ({
  name: `pvc-${claim}`,
  claim: `shop/${claim}`,
  machine,
  path: `/storage/${claim}`,
  createdAt: 0,
})
/** Makes another machine report these volumes, because the first machine queried does not respond. */
const reportVolumes = (...volumes: Volume[]): void =>
  void lab().daemon.answers.set(node(2).id, async function* () {
    yield* volumes
  })

beforeEach(async () => {
  await lab().start()
  const { daemon } = lab()
  daemon.current = { ...daemon.current, distribution: { ...daemon.current.distribution, kind: 'k3s' } }
})

it.each([
  [['node', 'remove', 'rack-1'], 'until you restore them on another machine'],
  [['node', 'revoke', node(0).id], 'until you restore them on another machine'],
  [['node', 'replace', 'rack-1', 'rack-4'], 'only if it has the old disk'],
  [['reset'], 'until the machine rejoins'],
])(
  'the prompt of the CLI command %j lists the volumes on the departing machine',
  async (words, consequence) => {
    reportVolumes({ ...volume('till', 'rack-1'), backupAgeMs: 720_000 }, volume('stock', 'rack-2'))
    const question = await promptOf(...words)
    expect(question).toContain(consequence)
    expect(question).toMatch(
      /Only rack-1 has these volumes.*:\n {2}shop\/till: \/storage\/till \(backup 12 min old\)\nCluster shop-12: Continue\?/,
    )
    expect(lab().daemon.orders).toEqual([])
  },
)

const replicated = (...replicas: string[]): Volume => ({
  ...volume('till', ''),
  machine: null,
  path: null,
  replicas,
})

it.each(['node remove rack-1', 'node replace rack-1 rack-4', 'reset'])(
  '`muster %s` exits with 1 if the machine to be removed is reachable and has the last good replica of a volume',
  async (command) => {
    reportVolumes(replicated('rack-1', 'long-gone'))
    const { code, stderr } = await run(withSocket(...command.split(' '), '--yes'))
    expect([code, lab().daemon.orders]).toEqual([1, []])
    expect(stderr).toContain('rack-1 has the last good replica of shop/till')
    reportVolumes(replicated('rack-1', 'rack-2'))
    expect((await run(withSocket(...command.split(' '), '--yes'))).code).toBe(0)
  },
)

it('`node revoke` succeeds with a warning if the machine has a volume’s last good replica', async () => {
  reportVolumes(replicated('rack-1'))
  const { code, stderr } = await run(withSocket('node', 'revoke', 'rack-1', '--yes'))
  expect([code, stderr]).toEqual([0, expect.stringContaining('Only rack-1 has a good replica')])
})

it('`node remove` does not mention volumes if the machine has none', async () => {
  reportVolumes(volume('stock', 'rack-2'))
  expect(await promptOf('node', 'remove', 'rack-1')).not.toContain('volume')
})

it('`node remove --yes` lists only the first 20 volumes if the machine has 25', async () => {
  reportVolumes(...Array.from({ length: 25 }, (_, n) => volume(`db-${n}`, 'rack-2')))
  const { code, stdout, stderr } = await run(withSocket('node', 'remove', 'rack-2', '--yes'))
  expect([code, stdout]).toEqual([0, 'done\n'])
  expect(stderr).toMatch(/shop\/db-19: \/storage\/db-19 \(no backup\)\n *and 5 more/)
})

it('`node remove` warns in its confirmation prompt if it cannot determine which volumes are on the machine', async () => {
  const ran = await run(withSocket('node', 'remove', 'rack-2'), { isInteractive: true, stdin: 'y\n' })
  expect(ran.stderr).toContain('it is not known which volumes this affects')
  expect([ran.code, lab().daemon.orders.length]).toEqual([0, 1])
})
