import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { readGuardedCommandOutput } from '../../src/host/os/guarded-commands/output.ts'
import { useDaemon } from './daemon.ts'
import { laptop, startMember } from './remote-member.ts'
import { documentOf, run } from './run.ts'

const lab = useDaemon()
const output = (...words: string[]) => run(['rollout', 'output', ...words, '--socket', lab().socket])

function ranOn(machine: string, files: Readonly<Record<string, string>>): void {
  const directory = join(lab().directory, machine)
  mkdirSync(directory)
  for (const [kind, text] of Object.entries(files)) writeFileSync(join(directory, `7.${kind}`), text)
  lab().daemon.answers.set(machine, async function* () {
    yield* await readGuardedCommandOutput(directory, (line) => line.replace('hunter2', '[hidden]'))
  })
}

describe('muster rollout output', () => {
  it('prints the output of each machine’s last guarded command, with secrets and escape sequences removed', async () => {
    await lab().start()
    const log = 'Size  Used\n 28G  \x1b[31m3G\x07\n10 %\r100 %\r\nhunter2\n'
    ranOn('rack-1', { command: 'df -h', code: '0\n', log })
    ranOn('rack-2', {})
    const { code, stdout } = await output('rack-1', 'rack-3', 'rack-2')
    expect(stdout.split('\n')).toEqual([
      expect.stringMatching(/^rack-1: df -h \(exit code 0, .* ago\)$/),
      '  Size  Used',
      expect.stringMatching(/^ {3}28G {2}3G\P{Cc}?$/u),
      '  100 %',
      '  [hidden]',
      'rack-3: rack-3 does not answer; see its status',
      'rack-2: has run no command',
      '',
    ])
    expect(code).toBe(1)
  })

  it('returns only the last 1,000 lines of a 50,000-line command output, and marks the output as truncated', async () => {
    await lab().start()
    ranOn('rack-1', { log: Array.from({ length: 50_000 }, (_, i) => `line ${i}\n`).join('') })
    const { machines } = documentOf(await output('rack-1', '--json')) as { machines: { lines: string[] }[] }
    expect(machines).toMatchObject([{ name: 'rack-1', command: null, exitCode: null, isCut: true }])
    expect([machines[0]?.lines.length, machines[0]?.lines.at(-1)]).toEqual([1_000, 'line 49999'])
  })

  it('fails with an error if the user connects with a reader key', async () => {
    const member = await startMember()
    const { type, newKey } = laptop(lab().directory)
    const key = await newKey('guest.pem')
    member.authorize({ readers: [key.id] })
    const unasked = await type(['context', 'add', 'shop', member.address, '--key', key.file])
    expect(unasked).toMatchObject({ code: 2, stderr: expect.stringContaining(`--member ${member.id}`) })
    await type(['context', 'add', 'shop', member.address, '--key', key.file, '--member', member.id])
    expect((await type(['--cluster', 'shop', 'rollout', 'output'])).stderr).toContain('with a read-only key')
    expect(member.daemon.peerRequests).toEqual([])
  })
})
