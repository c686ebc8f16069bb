/** Tests the clean-up of pods and their network, with shell scripts as the containers and the network tools. */

import { spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { readStartTime, signalIfRunning } from '../../../../../src/host/base/processes.ts'
import { StrandedPods } from '../../../../../src/host/distribution/k3s/stranded-pods.ts'
import { resetPodNetwork } from '../../../../../src/host/distribution/kubernetes/restore/reset-pod-network.ts'
import { stopContainers } from '../../../../../src/host/distribution/kubernetes/restore/stop-containers.ts'
import { CONTAINER_GRACE_MS } from '../../../../../src/host/distribution/timing.ts'
import { putFile, useEmptyDirectory } from '../../../../directories.ts'
import { eventually } from '../../../../eventually.ts'
import { skippableClock } from '../../../downloads/clocks.ts'
import { linesOf, putScript, stubPath } from '../../faults.ts'

const root = useEmptyDirectory()

/** Starts a shim with a sandbox and one container. Only a test that names the returned ID can stop this pod. */
async function startPod(container = 'echo $$ >app.pid; exec sleep 600') {
  const id = randomBytes(16).toString('hex')
  const cwd = join(root, id)
  putScript(join(cwd, 'app'), container)
  const args = ['-c', 'sleep 600 & echo $! >init.pid; ./app & wait', '-namespace', 'k8s.io', '-id', id]
  const shim = spawn('/bin/sh', args, {
    argv0: 'containerd-shim-runc-v2',
    cwd,
    detached: true,
    stdio: 'ignore',
  })
  onTestFinished(() => void (shim.pid && signalIfRunning(-shim.pid, 'SIGKILL')))
  await eventually(() => expect(linesOf(join(cwd, 'app.pid'))[0]).toBeTruthy())
  const running = (): string[] =>
    ['init', 'app'].filter((name) => readStartTime(Number(linesOf(join(cwd, `${name}.pid`))[0])) !== null)
  return { id, cwd, running }
}

it('a container that ignores SIGTERM is killed after the grace period, and its sandbox runs until then', async () => {
  const pod = await startPod('trap ": >signalled" TERM; echo $$ >app.pid; while :; do sleep 600 & wait; done')
  using now = vi.spyOn(performance, 'now').mockReturnValue(0)
  const stopped = stopContainers([pod.id])
  await eventually(() => expect(existsSync(join(pod.cwd, 'signalled'))).toBe(true))
  expect(pod.running()).toEqual(['init', 'app'])

  now.mockReturnValue(CONTAINER_GRACE_MS)
  expect([await stopped, pod.running()]).toEqual([1, []])
})

it('only the pod whose address is outside of the Node’s range is stopped', async () => {
  const [stranded, other] = await Promise.all([startPod(), startPod()])
  putFile(join(root, 'run/flannel/subnet.env'), 'FLANNEL_SUBNET=10.42.3.1/24\n')
  putFile(join(root, 'var/lib/cni/networks/cbr0/10.42.1.5'), `${stranded.id}\r\neth0`)
  putFile(join(root, 'var/lib/cni/networks/cbr0/10.42.3.5'), `${other.id}\r\neth0`)
  const pods = new StrandedPods(root)
  expect([await pods.restart(), await pods.restart()]).toEqual([1, 0])
  expect([stranded.running(), other.running()]).toEqual([[], ['init', 'app']])
})

it('the reset of the pod network continues after failed commands, and uses the bundled iptables if none is installed', async () => {
  for (const tool of ['path/ip', 'bundled/iptables'])
    putScript(join(root, tool), `echo "${tool} $*" >>${root}/calls; exit 1`)
  stubPath(join(root, 'path'))
  const rangeFile = putFile(join(root, 'subnet.env'), '')
  await resetPodNetwork({
    rangeFile,
    interfaces: ['test0', 'test1'],
    routes: [['dev', 'test0']],
    bundledTools: join(root, 'bundled'),
  })
  expect(existsSync(rangeFile)).toBe(false)
  expect(linesOf(join(root, 'calls'))).toEqual([
    'path/ip link delete test0',
    'path/ip link delete test1',
    'path/ip route flush dev test0',
    'bundled/iptables -w -t nat -F CNI-HOSTPORT-DNAT',
  ])
})

it('a container that survives SIGKILL is left behind, and its sandbox is still stopped', async () => {
  const pod = await startPod()
  const stuckPid = Number(linesOf(join(pod.cwd, 'app.pid'))[0])
  const kill = process.kill.bind(process)
  // Signals have no effect on a process that is stuck in the kernel.
  using signals = vi
    .spyOn(process, 'kill')
    .mockImplementation((pid, signal) => pid === stuckPid || kill(pid, signal))
  const skip = skippableClock()
  const clock = setInterval(() => skip(1_000), 10)
  onTestFinished(() => clearInterval(clock))

  expect(await stopContainers([pod.id])).toBe(1)

  expect(signals).toHaveBeenCalledWith(stuckPid, 'SIGKILL')
  await eventually(() => expect(pod.running()).toEqual(['app']))
})
