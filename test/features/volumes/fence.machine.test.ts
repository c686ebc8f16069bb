/** Tests the fence with real processes in real cgroups, on each cgroup version that this computer has. */
import { spawn } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { describe, expect, it, vi } from 'vitest'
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
      await rig.writer()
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
    await rig.writer()
  })

  it('closes if its guard is terminated, and restarts a guard that was killed', async () => {
    await using rig = await createFenceRig(hierarchy)
    const writer = await rig.writer()
    await rig.fence.permit(rig.id, [rig.path], fromNow(HOUR_MS))
    async function signalGuard(name: NodeJS.Signals): Promise<void> {
      const guard = rig.guard()
      process.kill(-Number.parseInt(guard, 10), name)
      await eventually(() => expect(rig.guard() !== guard && isProcessAlive(rig.guard())).toBe(true))
    }

    await signalGuard('SIGKILL')
    await writer.writesAgain()

    await signalGuard('SIGTERM')
    expect(await writer.ended).toBe('SIGKILL')
    await eventually(() => expect(existsSync(rig.path)).toBe(true))
  })

  it('stops subPath mounts, restarted containers and new pods, but no pod that only sees the kubelet’s mounts', async () => {
    await using rig = await createFenceRig(hierarchy)
    await rig.sh('echo sold >disk/till/books')
    const subPath = await rig.writer({ mounts: `${rig.path}/sub dir` })
    const uid = randomUUID()
    const mounts = await rig.mountForPod(uid)
    const fileMount = await rig.mountForPod(uid, 'books')
    const monitor = await rig.writer({ mounts: `${rig.path}2` })

    await rig.fence.permit(rig.id, [rig.path], fromNow(-1))
    expect(await subPath.ended).toBe('SIGKILL')
    await monitor.writesAgain()
    await expect(rig.sh('mount --bind disk/till data')).rejects.toThrow()
    await expect(rig.sh('mkdir -p disk/till')).rejects.toThrow()
    await expect(rig.sh(`touch file; unshare --mount mount --bind '${fileMount}' file`)).rejects.toThrow()
    expect(await rig.sh('cat disk/till.FENCED/books')).toBe('sold')

    // The covers need no guard.
    process.kill(-Number.parseInt(rig.guard(), 10), 'SIGSTOP')
    const restarted = rig.startWriter({ mounts, uid })
    await restarted.ended
    expect(restarted.lastWrite()).toBeNaN()

    await rig.fence.release(rig.id)
    expect(await rig.sh(`cat '${mounts}/books' '${fileMount}'`)).toBe('sold\nsold')
    await rig.writer({ mounts, uid })
  })

  it('kills a container that has copied the kubelet’s mounts, but has not yet mounted the volume', async () => {
    await using rig = await createFenceRig(hierarchy)
    const uid = randomUUID()
    const script = `touch ${rig.scratch}/run/unshared; sleep 3600`
    const starting = rig.startWriter({ mounts: await rig.mountForPod(uid), uid, script })
    await eventually(() => expect(existsSync(`${rig.scratch}/run/unshared`)).toBe(true))

    await rig.fence.permit(rig.id, [rig.path], fromNow(-1))
    expect(await starting.ended).toBe('SIGKILL')
  })

  it('kills a pod that is paused for a copy, which writes nothing more', async () => {
    await using rig = await createFenceRig(hierarchy)
    const writer = await rig.writer()
    await whilePaused([writer.cgroup], HOUR_MS, `${rig.scratch}/paused`, SYSTEM_CLOCK, async () => {
      const lastWrite = writer.lastWrite()
      await rig.fence.permit(rig.id, [rig.path], fromNow(-1))
      expect([await writer.ended, writer.lastWrite()]).toEqual(['SIGKILL', lastWrite])
    })
  })

  it('thaws the pods that the guard of 0.10.0 froze, once they cannot write or may write', async () => {
    await using rig = await createFenceRig(hierarchy)
    const uid = randomUUID()
    const writer = await rig.writer({ uid })
    const marker = `${writer.cgroup}/muster-fence-of-${rig.id}`
    function freeze(): void {
      mkdirSync(marker)
      if (existsSync(`${marker}/freezer.state`)) writeFileSync(`${writer.cgroup}/freezer.state`, 'FROZEN')
      else writeFileSync(`${writer.cgroup}/cgroup.freeze`, '1')
    }

    freeze()
    await rig.fence.permit(rig.id, [rig.path], fromNow(HOUR_MS))
    await writer.writesAgain()

    freeze()
    await rig.fence.permit(rig.id, [rig.path], fromNow(-1))
    expect([await writer.ended, existsSync(marker)]).toEqual(['SIGKILL', false])
    await rig.writer({ uid, mounts: `${rig.path}2` })
  })

  it('evicts the pods, sets the data aside, and keeps their containers from restarting on it', async () => {
    await using rig = await createFenceRig(hierarchy)
    const uid = randomUUID()
    const mounts = await rig.mountForPod(uid)
    const writer = await rig.writer({ mounts, uid })

    await rig.fence.evict(rig.id, [rig.path], (path) =>
      rig.machine.withdraw({ path, isOutdated: true, isCreatedOnMount: true }),
    )
    expect(await writer.ended).toBe('SIGKILL')
    await rig.fence.release(rig.id)
    expect(await rig.machine.quarantined.scan()).toEqual([expect.stringContaining('/till.aside-')])

    const restarted = rig.startWriter({ mounts, uid })
    await restarted.ended
    expect(restarted.lastWrite()).toBeNaN()

    await rig.unmountForPod(mounts)
    expect(await rig.sh('stat -c %F disk/till; ls disk/till.*/')).toMatch(/^regular file\nwrites-/)
    await eventually(() => expect(rig.guardPids()).toEqual([]))
  })

  it('is removed by a reset, which kills its pods and puts the directory back', async () => {
    await using rig = await createFenceRig(hierarchy)
    const writer = await rig.writer()
    await rig.fence.permit(rig.id, [rig.path], fromNow(HOUR_MS))

    await removeFences(`${rig.scratch}/state`, rig.cgroups)
    expect(await writer.ended).toBe('SIGKILL')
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

  it('stops the pods on a disk that is mounted after the last lease, or once the fence is closed', async () => {
    await using rig = await createFenceRig()
    const [disk, path] = [`${rig.scratch}/late`, `${rig.scratch}/late/till`]
    await rig.sh('mkdir late')
    await rig.fence.permit(rig.id, [path], fromNow(HOUR_MS))
    await using mounts = new AsyncDisposableStack()
    async function mountDisk(name: string) {
      await rig.sh(`mkdir -p ${name}/till`)
      const writer = await rig.writer({ mounts: `${rig.scratch}/${name}/till` })
      await rig.sh(`mount --make-private ${name}; mount --bind ${name} ${disk}`)
      mounts.defer(async () => void (await rig.sh(`umount --lazy ${disk}`)))
      return writer
    }

    const first = await mountDisk('disk')
    await rig.fence.permit(rig.id, [path], fromNow(HOUR_MS))
    writeFileSync(`${rig.runDirectory()}/deadline`, '0\n')
    expect(await first.ended).toBe('SIGKILL')

    const second = await mountDisk('server')
    expect(await second.ended).toBe('SIGKILL')
    await eventually(() => expect(existsSync(`${path}.FENCED`)).toBe(true))
  })

  it('lets the kubelet delete a pod while it is closed', async () => {
    await using rig = await createFenceRig()
    await rig.sh('echo sold >disk/till/books')
    const mountPoint = await rig.mountForPod(randomUUID())
    await rig.fence.permit(rig.id, [rig.path], fromNow(-1))

    await rig.sh(`umount '${mountPoint}'`)
    // The kubelet's next attempt comes after the guard has made a whole round, which ends by killing these writers.
    for (const _ of [1, 2]) await rig.startWriter({ mounts: `${rig.path}.FENCED` }).ended
    expect(await rig.sh(`cat '${mountPoint}/books'`)).toBe('sold')

    await rig.unmountForPod(mountPoint)
    expect(await rig.sh('cat disk/till.FENCED/books')).toBe('sold')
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
    const permit = (path: string) => rig.fence.permit(rig.id, [path], fromNow(HOUR_MS))

    await expect(permit(`${rig.scratch}/disk`)).rejects.toThrow('it is a mount point')
    await rig.sh('mkdir disk/till.FENCED')
    await expect(permit(rig.path)).rejects.toThrow('till.FENCED exists')
    expect(existsSync(rig.directory)).toBe(false)
  })

  it('names a program that its guard lacks, and stores nothing then', async () => {
    await using rig = await createFenceRig()
    await rig.sh('mkdir bin; ln -s /usr/bin/* bin; rm bin/unshare')

    vi.stubEnv('PATH', `${rig.scratch}/bin`)
    const permitted = rig.fence.permit(rig.id, [rig.path], fromNow(HOUR_MS)).finally(() => vi.unstubAllEnvs())
    await expect(permitted).rejects.toThrow('unshare is not installed')
    expect(rig.fence.list()).toEqual([])
  })
})
