import { beforeEach, describe, expect, it } from 'vitest'
import { refusedAnswer } from '../../../src/core/plan/commands.ts'
import type { ShutdownProgress } from '../../../src/features/shutdown/core/stages.ts'
import { useDaemon } from '../../cli/daemon.ts'
import { laptop, startMember } from '../../cli/remote-member.ts'
import { type CliRunOptions, documentOf, run } from '../../cli/run.ts'

const lab = useDaemon()
const type = (words: string[], runOptions?: CliRunOptions) =>
  run(['shutdown', ...words, '--socket', lab().socket], runOptions)

const progress = (
  stage: ShutdownProgress['stage'],
  agent: ShutdownProgress['machines'][number]['state'],
): ShutdownProgress => ({
  stage,
  remarks: { apps: 'the apps have stopped: 2 pods', backup: stage === 'off' ? 'the backup is today' : null },
  machines: [
    { name: 'rack-1', role: 'server', state: 'going', why: null },
    { name: 'rack-4', role: 'agent', state: agent, why: null },
  ],
})

beforeEach(async () => {
  lab().daemon.shutdownProgress = [progress('agents', 'going'), progress('off', 'off')]
  await lab().start()
})

describe('muster shutdown', () => {
  it('lists the machines and asks for confirmation before it shuts anything down', async () => {
    expect((await type([])).code).toBe(2)
    const declined = await type([], { isInteractive: true, stdin: 'n\n' })
    expect(declined.stderr).toContain('powers off rack-1, rack-2, rack-3, rack-4 within 5m')
    expect([declined.code, lab().daemon.shutdowns]).toEqual([1, []])
    expect((await type([], { isInteractive: true, stdin: 'y\n' })).code).toBe(0)
  })

  it('prints each step of the shutdown’s progress only once', async () => {
    const { code, stdout } = await type(['--yes', '--timeout', '2m', '--why', 'UPS'])
    expect(lab().daemon.shutdowns).toMatchObject([{ timeoutMs: 120_000, why: 'UPS' }])
    expect(stdout.split('\n').slice(1, 5)).toEqual([
      'the apps have stopped: 2 pods',
      'powering off the agents: rack-4',
      'the backup is today',
      'powering off the servers: rack-1',
    ])
    expect(code).toBe(0)
  })

  it.each(['9s', '2h', 'soon'])('rejects --timeout %s (valid range: 10s to 1h)', async (timeout) => {
    expect((await type(['--yes', '--timeout', timeout])).code).toBe(2)
  })

  it('exits with code 1 if a machine cannot be powered off, or is unreachable and may stay on', async () => {
    lab().daemon.shutdownProgress = [progress('off', 'on')]
    expect(await type(['--yes'])).toMatchObject({
      code: 1,
      stdout: expect.stringContaining('rack-4 stays on'),
    })
    expect(documentOf(await type(['--yes', '--json']))).toMatchObject({ ok: false, stage: 'off' })
    lab().daemon.shutdownProgress = [progress('off', 'silent')]
    expect(await type(['--yes'])).toMatchObject({
      code: 1,
      stdout: expect.stringContaining('rack-4 did not answer'),
    })
  })

  it('exits with code 1 if the server refuses the request, or stops responding while the agents are still powering off', async () => {
    lab().daemon.shutdownProgress = [progress('agents', 'going')]
    expect(await type(['--yes'])).toMatchObject({
      code: 1,
      stderr: expect.stringContaining('continue to shut down'),
    })
    lab().daemon.answer = refusedAnswer('only a server can shut the cluster down', 'run it on rack-1')
    expect(await type(['--yes'])).toMatchObject({
      code: 1,
      stderr: expect.stringContaining('run it on rack-1'),
    })
  })

  it('shuts down a remote cluster (--cluster) with an operator key, but is refused with a reader key', async () => {
    const [member, here] = [await startMember(), laptop(lab().directory)]
    const key = await here.newKey('key.pem')
    member.daemon.shutdownProgress = [progress('off', 'off')]
    member.authorize({ readers: [key.id] })
    const added = await here.type([
      'context',
      'add',
      'shop',
      member.address,
      '--key',
      key.file,
      '--member',
      member.id,
    ])
    expect(added.code, added.stderr).toBe(0)
    const words = ['--cluster', 'shop', 'shutdown', '--yes']
    expect((await here.type(words)).stderr).toContain('you cannot do this with a read-only key')
    member.authorize({ operators: [key.id] })
    expect((await here.type(words)).code).toBe(0)
    expect(member.daemon.shutdowns).toHaveLength(1)
  })
})
