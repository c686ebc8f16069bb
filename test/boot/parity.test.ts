/**
 * Checks that an upgraded machine is the same as a newly installed one. v2 adds and removes a Debian service, an
 * account and a company CA. The real boot scripts run in a chroot, and parity-booted.test.ts runs them in QEMU.
 */
import { copyFileSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { ChrootMachine } from '../../lab/boot/parity/chroot-machine.ts'
import { buildCurrentImages, releasedImage } from '../../lab/boot/parity/images.ts'
import {
  CHECK_V1,
  CHECK_V2,
  CLOUD_CONFIG,
  DESCRIBE,
  differences,
  OWN_DATA,
  USE,
  USE_V1,
} from './parity-case.ts'

const SLOW_MS = 1_800_000
const directory = mkdtempSync('/var/tmp/muster-parity-')
const image = (name: string): string => join(directory, `${name}.img`)
const install = (name: string): ChrootMachine => new ChrootMachine(directory, image(name), CLOUD_CONFIG)

let installed: string

beforeAll(async () => {
  const versions = ['v1', 'v2'] as const
  for (const version of versions) copyFileSync(await releasedImage(version), image(`${version}-0.7.0`))
  await buildCurrentImages(directory, versions)
  installed = await install('v2').boot(`${USE} && ${CHECK_V2} && ${DESCRIBE}`)
}, SLOW_MS)
afterAll(() => rmSync(directory, { recursive: true }))

async function expectParityAfterUpgrade(machine: ChrootMachine): Promise<void> {
  machine.switchTo(image('v2'))
  expect(differences(await machine.boot(`${CHECK_V2} && ${DESCRIBE}`), installed)).toEqual([])
}

it.each(['v1', 'v1-0.7.0'])(
  'a machine that is upgraded from %s equals a new machine, works after a rollback, and can be upgraded again',
  async (first) => {
    const machine = install(first)
    await machine.boot(USE_V1)
    await expectParityAfterUpgrade(machine)
    machine.switchTo(image(first))
    expect(await machine.boot(CHECK_V1)).toBe('works')
    await expectParityAfterUpgrade(machine)
  },
  SLOW_MS,
)

it(
  'an upgrade repairs a machine on which an upgrade with 0.7.0 gave files to the wrong accounts',
  async () => {
    const machine = install('v1-0.7.0')
    await machine.boot(USE_V1)
    machine.switchTo(image('v2-0.7.0'))
    const damage = await machine.boot(
      'stat -c %U /home/anna /home/kiosk /var/log/privoxy; nginx -qt || echo fails',
    )
    expect(damage.split('\n')).toEqual(['scale', 'till', 'vnstat', 'fails'])
    await expectParityAfterUpgrade(machine)
  },
  SLOW_MS,
)

it('the manual lists each kind of permitted difference', () => {
  const page = readFileSync(join(import.meta.dirname, '../../docs/dockerfile.md'), 'utf8')
  for (const kind of Object.keys(OWN_DATA)) expect(page).toContain(kind)
})
