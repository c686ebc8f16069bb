/** Tests the fence with real processes in real cgroups, on each cgroup version that this computer has. */
import { spawn } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { existsSync, mkdirSync, readFileSync } from 'node:fs'
import { describe, expect, it } from 'vitest'
import { createFenceRig, freezerHierarchies, pidsIn } from '../../../lab/volumes/fence-rig.ts'
import { PACE } from '../../../lab/volumes/rig.ts'
import { whilePaused } from '../../../src/features/volumes/machine/pause.ts'
import { Fence, removeFences } from '../../../src/features/volumes/standby/fence.ts'
import { SYSTEM_CLOCK } from '../../../src/host/base/clock.ts'
import { isProcessAlive, processStat, signalIfRunning } from '../../../src/host/base/processes.ts'
import { putFile } from '../../directories.ts'
import { eventually } from '../../eventually.ts'

const { signal } = PACE
const HOUR_MS = 3_600_000
const fromNow = (ms: number): number => SYSTEM_CLOCK.monotonic() + ms

/** A daemon that permits the volume for three seconds, prints the deadline in seconds of uptime, and then idles. */
const DAEMON = `
  const { Fence } = await import('${import.meta.dirname}/../../../src/features/volumes/standby/fence.ts')
  const { SYSTEM_CLOCK } = await import('${import.meta.dirname}/../../../src/host/base/clock.ts')
  const [directory, cgroups, id, path] = process.argv.slice(1)
  fs.writeFileSync(cgroups + '/muster.service/cgroup.procs', '0')
  const fence = new Fence(directory, cgroups, SYSTEM_CLOCK)
  const deadline = os.uptime() + 3
  await fence.permit(id, [path], performance.now() + 3_000)
  console.log(deadline)
  setInterval(() => undefined, 1e6)`

describe.each(freezerHierarchies())('a fence on cgroup $version', ({ hierarchy }) => {
  it.each(['SIGKILL', 'SIGSTOP'] as const)(
    'stops the writes on time after %s to the daemon’s whole cgroup, spares other pods, and opens for the next daemon',
    async (name) => {
      await using rig = await createFenceRig(hierarchy)
      const [writer, bystander] = [await rig.writer(), await rig.writer({ mounts: `${rig.path}2` })]
      const args = ['--input-type=module', '--eval', DAEMON, rig.directory, rig.cgroups, rig.id, rig.path]
      const service = `${rig.cgroups}/muster.service`
      mkdirSync(service)
      const daemon = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'inherit'] })
      await using _ = { [Symbol.asyncDispose]: async () => void (await rig.removePod(service)) }
      const deadline = Number(await once(daemon.stdout, 'data'))
      for (const pid of pidsIn(service)) signalIfRunning(pid, name)

      await rig.untilClosed(writer)
      expect(writer.lastWrite()).toBeGreaterThan(deadline - 1)
      expect(writer.lastWrite()).toBeLessThan(deadline + 2)
      await bystander.writesAgain()

      await rig.restart().permit(rig.id, [rig.path], fromNow(HOUR_MS))
      expect(await rig.sh('echo disk/till*')).toBe('disk/till disk/till2')
      await writer.writesAgain()
    },
  )

  it('leaves the pods alone while it is extended, also by a restarted daemon, and closes after a reboot', async () => {
    await using rig = await createFenceRig(hierarchy)
    const writer = await rig.writer()
    const changedAt = await rig.sh('stat -c %z disk/till')
    await rig.fence.permit(rig.id, [rig.path], fromNow(HOUR_MS))
    const guard = rig.guard()
    await rig.fence.permit(rig.id, [rig.path], fromNow(HOUR_MS))
    expect(rig.guard()).toBe(guard)

    expect(rig.restart().list()).toEqual([rig.id])
    await rig.fence.permit(rig.id, [rig.path], fromNow(HOUR_MS))
    expect(isProcessAlive(guard)).toBe(false)
    expect(await rig.sh('stat -c %z disk/till')).toBe(changedAt)

    rig.reboot()
    await rig.untilClosed(writer)
  })

  it('deducts the time in which the machine was suspended', async () => {
    await using rig = await createFenceRig(hierarchy)
    const writer = await rig.writer()
    let suspendedMs = 0
    const clock = { ...SYSTEM_CLOCK, monotonic: () => performance.now() - suspendedMs }
    const fence = new Fence(rig.directory, rig.cgroups, clock)

    // To the daemon, a suspend looks as if its clock fell behind the uptime.
    suspendedMs = HOUR_MS
    await fence.permit(rig.id, [rig.path], clock.monotonic() + HOUR_MS / 2)
    await rig.untilClosed(writer)
    await fence.permit(rig.id, [rig.path], clock.monotonic() + HOUR_MS / 2)
    await writer.writesAgain()
  })

  it('closes if its guard is terminated, and restarts a guard that was killed', async () => {
    await using rig = await createFenceRig(hierarchy)
    const writer = await rig.writer()
    await rig.fence.permit(rig.id, [rig.path], fromNow(HOUR_MS))
    const changedAt = await rig.sh('stat -c %z disk/till')

    for (const name of ['SIGTERM', 'SIGKILL']) {
      const guard = rig.guard()
      process.kill(-Number.parseInt(guard, 10), name)
      await eventually(() => expect(rig.guard() !== guard && isProcessAlive(rig.guard())).toBe(true))
      await writer.writesAgain()
    }
    expect(await rig.sh('stat -c %z disk/till')).not.toBe(changedAt)
  })

  it('stops subPath mounts, restarted containers and new pods, but no pod that only sees the kubelet’s mounts', async () => {
    await using rig = await createFenceRig(hierarchy)
    const subPath = await rig.writer({ mounts: `${rig.path}/sub dir` })
    const uid = randomUUID()
    const kubeletMount = await rig.mountForPod(uid)
    const monitor = await rig.writer({ mounts: `${rig.path}2` })

    await rig.fence.permit(rig.id, [rig.path], fromNow(-1))
    await rig.untilClosed(subPath)
    await monitor.writesAgain()
    await expect(rig.sh('mount --bind disk/till data')).rejects.toThrow()
    await expect(rig.sh('mkdir -p disk/till')).rejects.toThrow()
    const restarted = rig.startWriter({ mounts: kubeletMount, uid })
    await eventually(() => expect(restarted.pids()).not.toEqual([]))
    await rig.untilClosed(restarted)
    expect(restarted.lastWrite()).toBeNaN()

    await rig.fence.release(rig.id)
    for (const pod of [subPath, restarted]) await pod.writesAgain()
  })

  it('stays closed when a pause for a copy ends, and lets a killed pod end without a write', async () => {
    await using rig = await createFenceRig(hierarchy)
    const writer = await rig.writer()
    let lastWrite = 0
    await whilePaused([writer.cgroup], HOUR_MS, `${rig.scratch}/paused`, SYSTEM_CLOCK, async () => {
      lastWrite = writer.lastWrite()
      await rig.fence.permit(rig.id, [rig.path], fromNow(-1))
    })
    expect(writer.isFrozen()).toBe(true)

    for (const pid of writer.pids()) process.kill(pid, 'SIGKILL')
    await eventually(() => expect(writer.pids()).toEqual([]))
    expect(writer.lastWrite()).toBe(lastWrite)
  })

  it('makes runc fail instead of hang in a frozen pod, also after an eviction', async () => {
    await using rig = await createFenceRig(hierarchy)
    const writer = await rig.writer()
    putFile(`${rig.scratch}/init`, `echo 0 >${writer.cgroup}/cgroup.procs`)
    const startContainer = () => once(spawn('sh', ['init'], { argv0: 'runc', cwd: rig.scratch }), 'exit')

    await rig.fence.permit(rig.id, [rig.path], fromNow(-1))
    expect(await startContainer()).toEqual([null, 'SIGKILL'])
    expect(writer.pids()).not.toEqual([])

    await rig.fence.evict(rig.id, [], async () => undefined)
    await rig.fence.release(rig.id)
    expect(await startContainer()).toEqual([null, 'SIGKILL'])
  })

  it('evicts the pods, sets the data aside, and keeps their containers from restarting on it', async () => {
    await using rig = await createFenceRig(hierarchy)
    const uid = randomUUID()
    const mounts = await rig.mountForPod(uid)
    const writer = await rig.writer({ mounts, uid })

    await rig.fence.evict(rig.id, [rig.path], (path) =>
      rig.machine.withdraw({ path, isOutdated: true, isCreatedOnMount: true }),
    )
    expect(writer.pids()).toEqual([])
    const guard = rig.guard()
    await rig.fence.release(rig.id)
    expect(await rig.sh('stat -c %F disk/till; ls disk/till.*')).toMatch(/^regular file\nwrites-/)
    expect(await rig.machine.quarantined.scan()).toEqual([expect.stringContaining('/till.aside-')])

    const restarted = rig.startWriter({ mounts, uid })
    await eventually(() => expect(restarted.pids()).not.toEqual([]))
    await rig.removePod(writer.cgroup)
    expect(restarted.lastWrite()).toBeNaN()
    await eventually(() => expect(isProcessAlive(guard)).toBe(false))
  })

  it('is removed by a reset, which kills its pods and puts the directory back', async () => {
    await using rig = await createFenceRig(hierarchy)
    const writer = await rig.writer()
    await rig.fence.permit(rig.id, [rig.path], fromNow(-1))
    const lastWrite = writer.lastWrite()

    await removeFences(`${rig.scratch}/state`, rig.cgroups)
    expect([writer.pids(), writer.lastWrite(), writer.isFrozen()]).toEqual([[], lastWrite, false])
    expect(await rig.sh(`echo disk/till*; ls ${rig.directory}`)).toBe('disk/till')
    await eventually(() => expect(rig.guardPids()).toEqual([]))
    expect(rig.runDirectory()).toBeUndefined()
  })
})

describe('a fence', () => {
  it('never makes the data look deleted or unclaimed', async () => {
    await using rig = await createFenceRig()
    const { look, directories, discardUnclaimed } = rig.machine.handlers
    const unclaimed = `${rig.scratch}/disk/pvc-1_shop_orders`
    await rig.sh(`echo sold >disk/till/books; mkdir ${unclaimed}; ln -s disk alias`)
    const path = `${rig.scratch}/alias/till`
    await rig.save()
    await rig.fence.permit(rig.id, [path, unclaimed], fromNow(-1))

    await expect(look({ path }, signal)).rejects.toThrow(`its data is in ${rig.path}.FENCED`)
    await expect(rig.save()).rejects.toThrow('the volume is fenced')
    const search = { roots: [`${rig.scratch}/disk`], paths: [], claimed: [path], isBrief: true }
    expect(await directories(search, signal)).toEqual({ setAside: [], unclaimed: [] })
    await expect(discardUnclaimed({ path: `${rig.scratch}/disk`, claimed: [path] }, signal)).rejects.toThrow(
      'overlaps',
    )
    await rig.machine.sweep()
    expect(existsSync(`${rig.scratch}/disk/.muster/till/mirror`)).toBe(true)
  })

  it('opens again after a datastore restore has withdrawn its deleted claim’s path', async () => {
    await using rig = await createFenceRig()
    await rig.sh('echo sold >disk/till/books')
    await rig.fence.permit(rig.id, [rig.path], fromNow(-1))

    await rig.machine.withdraw({ path: rig.path, isOutdated: false, isCreatedOnMount: true })
    await rig.fence.release(rig.id)
    expect(await rig.sh('cat disk/till/books')).toBe('sold')
  })

  it('is extended while another fence waits for its volume to be set aside', async () => {
    await using rig = await createFenceRig()
    await rig.sh('mkdir disk/menu')
    const other = `${rig.id}-menu`
    const [entered, setAside] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
    const evicting = rig.fence.evict(other, [`${rig.scratch}/disk/menu`], () => {
      entered.resolve()
      return setAside.promise
    })
    await entered.promise

    const permitting = rig.fence.permit(rig.id, [rig.path], fromNow(HOUR_MS))
    try {
      await eventually(() => expect(rig.fence.list()).toContain(rig.id))
    } finally {
      setAside.resolve()
      await Promise.all([evicting, permitting])
      await rig.fence.release(other)
    }
  })

  it('puts back a directory that it no longer covers', async () => {
    await using rig = await createFenceRig()
    await rig.sh('mkdir disk/menu')
    await rig.fence.permit(rig.id, [rig.path, `${rig.scratch}/disk/menu`], fromNow(-1))
    await rig.fence.permit(rig.id, [rig.path], fromNow(-1))
    expect(await rig.sh('echo disk/menu* disk/till*')).toBe('disk/menu disk/till disk/till.FENCED')
    expect(readFileSync(`${rig.directory}/${rig.id}`, 'utf8')).toBe(rig.path)
  })

  it('closes the fences that an earlier release stored', async () => {
    await using rig = await createFenceRig()
    const stored = readFileSync(`${import.meta.dirname}/../../fixtures/volume-fence/paths`, 'utf8')
    putFile(
      `${rig.directory}/${rig.id}`,
      stored.replaceAll('/var/lib/rancher/k3s/storage', `${rig.scratch}/disk`),
    )
    await rig.sh('cd disk; mkdir pvc-1_shop_orders pvc-2_shop_menu')

    rig.restart()
    await eventually(async () => expect(await rig.sh('ls -d disk/*.FENCED | wc -l')).toBe('2'))
  })

  it('keeps only one of two guards that started at once', async () => {
    await using rig = await createFenceRig()
    await rig.fence.permit(rig.id, [rig.path], fromNow(HOUR_MS))
    const first = rig.guard()
    rig.restart()
    rig.restart()

    const guards = () => rig.guardPids().filter((pid) => Number(processStat(pid)[3]) === pid)
    await eventually(() => expect(isProcessAlive(first)).toBe(false))
    await eventually(() => expect(guards()).toEqual([Number.parseInt(rig.guard(), 10)]))
  })

  it('is not closed after its release by a guard that the daemon has lost track of', async () => {
    await using rig = await createFenceRig()
    await rig.fence.permit(rig.id, [rig.path], fromNow(HOUR_MS))
    const guard = rig.guard()
    process.kill(Number.parseInt(guard, 10), 'SIGSTOP')
    await rig.sh(`rm ${rig.runDirectory()}/identity`)
    await rig.restart().release(rig.id)

    process.kill(Number.parseInt(guard, 10), 'SIGCONT')
    await eventually(() => expect(isProcessAlive(guard)).toBe(false))
    expect(await rig.sh('echo disk/till*')).toBe('disk/till')
  })

  it('refuses what it cannot enforce, and stores nothing then', async () => {
    await using rig = await createFenceRig()
    const permit = (path: string, fence = rig.fence) => fence.permit(rig.id, [path], fromNow(HOUR_MS))

    await expect(permit(`${rig.scratch}/disk`)).rejects.toThrow('it is a mount point')
    await expect(permit(rig.path, new Fence(rig.directory, rig.scratch, SYSTEM_CLOCK))).rejects.toThrow(
      'cannot freeze',
    )
    await rig.sh('mkdir disk/till.FENCED')
    await expect(permit(rig.path)).rejects.toThrow('till.FENCED exists')
    expect(existsSync(rig.directory)).toBe(false)
  })
})
