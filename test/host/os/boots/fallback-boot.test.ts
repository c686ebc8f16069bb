import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { expect, it } from 'vitest'
import { detectFallbackBoot } from '../../../../src/host/os/boots/fallback-boot.ts'
import { formatEnvBlock } from '../../../../src/host/os/engines/kairos/grub-env.ts'

const STATE = 'run/initramfs/cos-state'

function fallbackProblem(
  slot: string,
  kernelArgs = '',
  files: Readonly<Record<string, string | Uint8Array>> = {},
) {
  const root = mkdtempSync(join(tmpdir(), 'muster-stand-in-'))
  const all = { ...files, 'proc/cmdline': `cos-img/filename=/cOS/${slot}.img ro ${kernelArgs}\n` }
  for (const [path, content] of Object.entries(all)) {
    mkdirSync(dirname(join(root, path)), { recursive: true })
    writeFileSync(join(root, path), content)
  }
  const found = detectFallbackBoot(root)
  rmSync(root, { recursive: true })
  return found
}

const assessmentFile = (env: Record<string, string>) => ({
  [`${STATE}/boot_assessment`]: formatEnvBlock(new Map(Object.entries(env))),
})

it('a machine reports a problem if GRUB booted the passive slot because the active slot was unreadable, except during a trial boot', () => {
  expect([
    fallbackProblem('active'),
    fallbackProblem('passive'),
    fallbackProblem('passive', 'upgrade_failure'),
  ]).toEqual([null, null, null])
  expect(
    fallbackProblem(
      'passive',
      '',
      assessmentFile({ muster_why: 'unreadable', enable_boot_assessment: 'yes' }),
    ),
  ).toBeNull()
  expect(fallbackProblem('passive', '', assessmentFile({ muster_why: 'unreadable' }))?.message).toContain(
    'cannot be loaded',
  )
})

it('the problem report after a fallback to the previous OS image quotes the initrd’s error without control characters', () => {
  const fault = { [`${STATE}/muster/boot-fault`]: `cannot mount\u001b\n/dev/sda6${'\0'.repeat(4_000)}` }
  expect(fallbackProblem('passive', 'muster.fell=boots', fault)?.message).toMatch(
    /in a row \(cannot mount \/dev\/sda6\)$/,
  )
})

it.each([
  ['COS_PERSISTENT is damaged', 'COS_PERSISTENT damaged /dev/sda6', '`e2fsck /dev/sda6`'],
  ['COS_PERSISTENT is missing', 'COS_PERSISTENT missing ', 'replace the disk'],
  ['COS_PERSISTENT is locked', 'COS_PERSISTENT shut /dev/sda6', '`muster disk open`'],
  ['COS_OEM was repaired', 'COS_OEM repaired /dev/sda3', '`muster boot restore`'],
])(
  'after a fallback to the recovery system, the problem boot.recovery says that the partition %s, and gives the next step',
  (what, line, hint) => {
    const found = fallbackProblem('recovery', 'muster.fell=boots', {
      'run/slots/partitions': `COS_STATE sound /dev/sda5\n${line}\n`,
    })
    expect(found).toEqual({
      code: 'boot.recovery',
      message: `this machine is in recovery, because its system failed to boot three times in a row; ${what}`,
      hint: expect.stringContaining(hint),
    })
  },
)

it('a machine reports no problem if it booted a stock Kairos recovery system instead of muster’s', () => {
  expect(fallbackProblem('recovery')).toBeNull()
})

const INTACT = { 'run/slots/partitions': 'COS_STATE sound /dev/sda5\n' }

it('a machine in its recovery system advises the operator to reboot if all file systems are intact', () => {
  expect(fallbackProblem('recovery', '', INTACT)).toMatchObject({
    message: 'this machine is in recovery; its file systems are intact',
    hint: expect.stringMatching(/^`reboot` starts/),
  })
  expect(fallbackProblem('active', '', INTACT)).toBeNull()
})

it.each([
  ['quotes the initrd’s error if repeated boot failures were the cause', 'boots', 'in a row (no root);'],
  ['omits the initrd’s error if an unreadable OS image was the cause', 'unreadable', 'from the disk;'],
])('after a fallback to the recovery system, the reported problem %s', (_, cause, output) => {
  expect(
    fallbackProblem('recovery', `muster.fell=${cause}`, { ...INTACT, 'run/slots/boot-fault': 'no root' }),
  ).toMatchObject({
    message: expect.stringContaining(output),
    hint: expect.stringMatching(/^log in/),
  })
})
