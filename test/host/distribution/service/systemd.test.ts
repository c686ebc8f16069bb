import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { k3sExitReason } from '../../../../src/host/distribution/k3s/exit-reason.ts'
import { systemd } from '../../../../src/host/distribution/service/systemd.ts'
import { putFile, testDirectory } from '../../../directories.ts'
import { pathsIn } from '../k3s/fixtures.ts'

/** Like journalctl 252 with --since, this script prints the oldest lines unless it gets --reverse. */
const JOURNALCTL = `#!/bin/sh
order=cat
while [ $# -gt 0 ]; do
  case $1 in --reverse) order=tac ;; --lines) lines=$2 ;; esac
  shift
done
$order "$0.log" | head -n "$lines"
`

it('the exit code and reason of k3s are found at the end of a long systemd journal', async () => {
  const root = testDirectory()
  onTestFinished(() => {
    vi.unstubAllEnvs()
  })
  const end = [
    'E1226 10:00:00.000000 7 controllermanager.go:368] "leaderelection lost"',
    'k3s.service: Main process exited, code=exited, status=1/FAILURE',
    'k3s.service: Scheduled restart job, restart counter is at 1.',
  ]
  const noise = '{"level":"info","msg":"trace[535808353] range"}\n'.repeat(5_000)
  writeFileSync(join(root, 'journalctl.log'), `${noise}${end.join('\n')}\n`)
  writeFileSync(join(root, 'journalctl'), JOURNALCTL, { mode: 0o755 })
  vi.stubEnv('PATH', `${root}:${process.env.PATH}`)
  const manager = systemd(pathsIn(root), root)
  const { exitStatus: how, output } = await manager.endedRun('server')
  expect([how, k3sExitReason(output).text]).toEqual(['code 1', '"leaderelection lost"'])
  expect((await manager.output('server')).split('\n').slice(-3)).toEqual(end)
})

it('the memory protection is renewed at every poll, but systemd’s settings are cached for a minute or until k3s starts', async () => {
  const root = testDirectory()
  onTestFinished(() => {
    vi.unstubAllEnvs()
  })
  using now = vi.spyOn(performance, 'now').mockReturnValue(0)
  const slice = join(root, 'sys/fs/cgroup/system.slice')
  putFile(join(slice, 'memory.current'), '9000')
  putFile(join(slice, 'other.service/memory.min'), '9000')
  writeFileSync(join(root, 'systemctl'), '#!/bin/sh\ncat "$0.out"\n', { mode: 0o755 })
  vi.stubEnv('PATH', `${root}:${process.env.PATH}`)
  const manager = systemd(pathsIn(root), root)
  const protectionAfter = async (shown: string) => {
    writeFileSync(join(root, 'systemctl.out'), shown)
    writeFileSync(join(slice, 'memory.min'), '0')
    await manager.maintain('server')
    return readFileSync(join(slice, 'memory.min'), 'utf8')
  }

  expect(await protectionAfter('')).toBe('0')
  expect(await protectionAfter('Id=system.slice\nMemoryMin=1000')).toBe('1000')
  expect(await protectionAfter('Id=system.slice\nMemoryMin=2000')).toBe('1000')
  now.mockReturnValue(60_000)
  expect(await protectionAfter('Id=system.slice\nMemoryMin=2000')).toBe('2000')
  await manager.start('server')
  expect(await protectionAfter('Id=system.slice\nMemoryMin=3000')).toBe('3000')
})
