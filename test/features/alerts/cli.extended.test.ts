import { connect, createServer } from 'node:net'
import { expect, it } from 'vitest'
import { listenOnLoopback } from '../../../lab/machines/free-port.ts'
import type { ClusterEvent } from '../../../src/core/status/cluster-events.ts'
import { useDaemon } from '../../cli/daemon.ts'
import { laptop, startMember } from '../../cli/remote-member.ts'
import { documentOf, run } from '../../cli/run.ts'
import { node } from '../../host/api/fixtures.ts'

const lab = useDaemon()
const events = (...options: string[]): string[] => ['events', '--socket', lab().socket, ...options]

const event = (id: string, changes: Partial<ClusterEvent> = {}): ClusterEvent => ({
  id,
  at: '2026-01-02T03:04:05.678Z',
  event: 'rollout.halted',
  severity: 'error',
  message: 'rack-2 failed in its turn: the rollout is halted',
  hint: 'see `muster rollout status`',
  isShared: true,
  ...changes,
})
const later = event('b', {
  at: '2026-01-02T04:00:00Z',
  severity: 'info',
  message: 'rack-2\u001b[2J is back',
  hint: '',
})
const withEvents = (...all: ClusterEvent[]) =>
  async function* () {
    yield* all
  }

it('`muster events` lists events with their hints', async () => {
  await lab().start()
  lab().daemon.answers.set('rack-1', withEvents(event('a'), later))
  const { code, stdout } = await run(events())
  expect(code).toBe(0)
  expect(stdout).toBe(`2026-01-02 03:04:05Z error: rack-2 failed in its turn: the rollout is halted
  hint: see \`muster rollout status\`
2026-01-02 04:00:00Z info: rack-2 is back
`)
  lab().daemon.answers.set('rack-1', withEvents())
  expect((await run(events())).stdout).toBe('no events\n')
})

it('`muster events test` sends a test alert and prints the receiver’s response', async () => {
  await lab().start()
  const test = ['events', 'test', '--socket', lab().socket]
  expect(await run(test)).toMatchObject({ code: 0, stdout: 'ntfy.sh answers with 200\n' })
  const json = await run([...test, '--json'])
  expect(documentOf(json)).toEqual({ message: 'ntfy.sh answers with 200' })
  const message = 'hooks.slack.com answers with 404: no_service'
  lab().daemon.receiver = { ok: false, message, hint: 'check `muster.events`', later: false }
  const { code, stderr } = await run(test)
  expect(code).toBe(1)
  expect(stderr).toContain(message)
  expect(stderr).toContain('check `muster.events`')
})

it('`muster events --all` deduplicates events across machines, and fails with the names of unreachable machines', async () => {
  await lab().start()
  const [one, two] = lab().daemon.current.nodes
  lab().daemon.answers.set(one?.id ?? '', withEvents(later, event('a')))
  lab().daemon.answers.set(two?.id ?? '', withEvents(event('a')))
  const { code, stdout, stderr } = await run(events('--all', '--json'))
  expect(code).toBe(1)
  expect(documentOf({ code, stdout, stderr })).toEqual({
    apiVersion: 'muster/v1',
    events: [event('a'), later],
  })
  expect(stderr.trimEnd().split('\n')).toHaveLength(2)
  expect(stderr).toContain('does not answer')
})

it.each<[string, string[]]>([
  ['--all', []],
  ['--all --follow', ['--follow']],
])(
  '`muster events %s` collects the events of 100 machines over a high-latency connection',
  async (_, follow) => {
    const { type, newKey } = laptop(lab().directory)
    const [key, member] = [await newKey('me.pem'), await startMember()]
    const { daemon, address } = member
    member.authorize({ readers: [key.id] })
    const slowProxy = createServer((socket) => {
      const behind = connect(Number(address.split(':')[1]), '127.0.0.1')
      for (const end of [socket, behind]) end.on('error', () => undefined).on('close', () => socket.destroy())
      socket.on('data', (bytes) => setTimeout(() => behind.write(bytes), 50))
      behind.pipe(socket)
    })
    const port = await listenOnLoopback(slowProxy)
    const add = ['context', 'add', 'shop', `127.0.0.1:${port}`, '--key', key.file, '--yes']
    expect((await type(add)).code).toBe(0)
    const others = Array.from({ length: 99 }, (_, index) => node(index + 1))
    daemon.current = { ...daemon.current, nodes: [...daemon.current.nodes.slice(0, 1), ...others] }
    for (const { id } of daemon.current.nodes) daemon.answers.set(id, withEvents(event(id)))
    const ran = await type(['--cluster', 'shop', 'events', '--all', ...follow, '--json'])
    expect(ran.stderr).toBe('')
    for (const { id } of daemon.current.nodes) expect(ran.stdout).toContain(`"${id}"`)
    slowProxy.close()
  },
)

it('`muster events` exits with 2 if --all is combined with --node, and with 1 if the machine named by --node is unreachable', async () => {
  await lab().start()
  expect((await run(events('--all', '--node', 'rack-2'))).code).toBe(2)
  expect((await run(events('--node', 'rack-2'))).code).toBe(1)
})
