import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { readStartTime, signalIfRunning } from '../../../../../src/host/base/processes.ts'
import { runHooks } from '../../../../../src/host/distribution/kubernetes/start/hooks.ts'
import { HOOK_TIMEOUT_MS } from '../../../../../src/host/distribution/timing.ts'
import { putFile, useEmptyDirectory } from '../../../../directories.ts'
import { afterTimeout, HANGS, linesOf, problem, putScript, untilExited } from '../../faults.ts'
import { k3sOrder } from '../../k3s/fixtures.ts'

const root = useEmptyDirectory()
const run = (...before: string[]): Promise<void> =>
  runHooks('before', { before, after: [] }, k3sOrder(), root)

it('after a hook has failed, the next attempt continues with that hook', async () => {
  const commands = [`echo one >>${root}/ran`, `cat ${root}/needed >>${root}/ran`, `echo three >>${root}/ran`]
  await expect(run(...commands)).rejects.toMatchObject(problem('k3s.hook-failed', 'No such file'))
  putFile(join(root, 'needed'), 'two\n')
  await run(...commands)
  expect(linesOf(join(root, 'ran'))).toEqual(['one', 'two', 'three'])
})

it('a hook that times out is stopped together with its programs, so that its next attempt runs alone', async () => {
  const download = putScript(join(root, 'download'), `echo $$ >"$0.pid"; ${HANGS}`)
  const ran = afterTimeout(download, HOOK_TIMEOUT_MS, () => run(`${download} | sh`))
  await expect(ran).rejects.toMatchObject(problem('k3s.hook-failed'))
  const pid = Number(linesOf(`${download}.pid`)[0])
  onTestFinished(() => void (readStartTime(pid) && signalIfRunning(pid, 'SIGKILL')))
  await untilExited(pid)
})

it('a program that a successful hook has started in the background keeps running', async () => {
  await run(`sleep 600 & echo $! >${root}/pid`)
  const pid = Number(linesOf(join(root, 'pid'))[0])
  onTestFinished(() => signalIfRunning(pid, 'SIGKILL'))
  expect(readStartTime(pid)).not.toBeNull()
})
