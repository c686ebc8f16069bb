/**
 * Follows the tutorial from a blank machine to an app on the real k3s, and then cuts the power. The machine is on an
 * isolated LAN with a DHCP server. Its clock is slowed, so that k3s can use its default timeouts.
 */
import { constants, mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { afterAll, beforeAll, describe, expect } from 'vitest'
import { InstallLan } from '../../lab/boot/install-lan.ts'
import { Laptop, USER } from '../../lab/boot/laptop.ts'
import { buildMuster } from '../../lab/boot/muster-build.ts'
import { QemuMachine } from '../../lab/boot/qemu.ts'
import { SlowTime } from '../../lab/boot/slow-time.ts'
import { EXAMPLE_APP, supplyBuild, TILL_APP, WITHOUT_METRICS } from '../../lab/k3s/with-add-ons.ts'
import { fileIn } from '../../lab/machines/real-program.ts'
import { until } from '../../lab/machines/until.ts'
import { fillPlaceholders } from '../../lab/manual/pages.ts'
import { shellQuotedIfNeeded } from '../../src/core/base/shell-quoted.ts'
import { useSharedDirectory } from '../directories.ts'
import { leaveOut } from '../left-out.ts'
import { SCENARIO } from './end-to-end-script.ts'
import { ADDRESS, APP_FILE, machinesFile } from './machines-file.ts'
import { stepsOf } from './steps.ts'

/** The directory that keeps the logs of the laptop's terminal and the machine's console after the run. */
const RECORDS = join(import.meta.dirname, '../../dist/end-to-end-with-app')
const STEP_MS = 2 * 3_600_000
const LONG_WAIT = { timeoutMs: STEP_MS, everyMs: 15_000 }
const SLOWER = 6

const k3s = fileIn(process.env, 'K3S_BIN')
const images = fileIn(process.env, 'K3S_IMAGES', constants.R_OK)
if (k3s === null || images === null) leaveOut('from a blank machine to an app', 'K3S_BIN and K3S_IMAGES')
else describe('from a blank machine to an app', () => runScenario(k3s, images))

function runScenario(program: string, archives: string): void {
  const step = stepsOf(STEP_MS)
  const directory = useSharedDirectory('/var/tmp')
  let lan: InstallLan
  let laptop: Laptop
  let machine: QemuMachine
  let time: SlowTime
  let release: object

  beforeAll(async () => {
    rmSync(RECORDS, { recursive: true, force: true })
    mkdirSync(RECORDS, { recursive: true })
    laptop = await Laptop.with((await buildMuster()).deb, directory, join(RECORDS, 'laptop.txt'))
    lan = await InstallLan.of(directory, 1)
    release = await supplyBuild(join(directory, 'home', USER), program, archives)
  }, STEP_MS)
  afterAll(async () => {
    writeFileSync(join(RECORDS, 'console.txt'), machine?.console ?? '')
    await machine?.[Symbol.asyncDispose]()
    await lan?.[Symbol.asyncDispose]()
    laptop?.[Symbol.dispose]()
  })

  const page = (path: string): Promise<string> =>
    until(
      `${path} answers`,
      () => laptop.shell(`curl -fsS --max-time 60 http://${ADDRESS}${path}`),
      LONG_WAIT,
    )
  /** Runs a command with the guest's slowed clock, so that it does not time out early. */
  const typeSlowly = (line: string): Promise<string> =>
    until(line, () => laptop.type(`${time.inside([]).map(shellQuotedIfNeeded).join(' ')} ${line}`), LONG_WAIT)

  step('`image build` produces an OS image that contains k3s and an app', async () => {
    const shown = await laptop.type(fillPlaceholders(SCENARIO.newToken.text, { '--expect 3': '--expect 1' }))
    const sshKey = await laptop.shell(
      'ssh-keygen -q -t ed25519 -N "" -f ~/.ssh/id_ed25519 && cat ~/.ssh/*.pub',
    )
    const file = machinesFile(
      /muster1\w+/.exec(shown)?.[0] ?? '',
      { ...release, args: [WITHOUT_METRICS] },
      sshKey,
    )
    await laptop.shell('umask 077 && cat >machines.yaml', file)
    await laptop.shell(`cat >${APP_FILE}`, `${EXAMPLE_APP}---\n${TILL_APP}`)
    expect(await laptop.type(`${SCENARIO.build.text} --one-machine`)).toContain('manifests are in clear text')
    laptop.pluggedInto = lan.pid
  })

  step(
    '`image serve` on the operator’s laptop installs the OS over the network on a machine with a blank disk',
    async () => {
      const blank = join(directory, 'blank.img')
      await execa('truncate', ['-s', '32G', blank])
      await using serving = laptop.startCommand(SCENARIO.serve.text)
      await serving.until('switch the machines on')
      time = new SlowTime(SLOWER)
      // The BIOS tries the network boot ROM only while the disk is blank.
      const devices = ['-smp', '2', ...lan.nicArguments(1, 'rombar=1')]
      machine = await QemuMachine.on(directory, blank, {
        memoryMiB: 3_072,
        diskGiB: null,
        networkOf: lan.pid,
        time,
        devices,
      })
      await machine.powerOn()
      await machine.waitForOutput('where `muster image serve` runs')
      await serving.answer('Install this machine, and give it the token?', 'y')
      await serving.until('Installed.')
      await serving.until('muster --cluster shop-12 status')
      expect(await serving.end()).toBe(0)
    },
  )

  step(
    'an app included in the OS image responds to requests from the operator’s laptop, and runs under an enforced AppArmor profile',
    async () => {
      expect(await page('/')).toBe('Welcome to the shop.')
      expect.soft(await page('/till/profile')).toBe('cri-containerd.apparmor.d (enforce)')
      expect(await typeSlowly(`${SCENARIO.kubeconfig.text} | grep server:`)).toContain(
        `https://${ADDRESS}:6443`,
      )
    },
  )

  step(
    'an app included in the OS image keeps its volume data and responds to requests again after a power cut',
    async () => {
      const before = await page('/till/')
      expect(before).toMatch(/^[\da-f-]{36}/)
      await machine.cutPower()
      await machine.powerOn()
      expect(await page('/till/')).toMatch(new RegExp(`^${before}\n[\\da-f-]{36}`))
      expect(await page('/')).toBe('Welcome to the shop.')
      expect(await typeSlowly('muster --cluster shop-12 status --wait ready')).toContain('1 of 1 machine')
    },
  )
}
