import { join } from 'node:path'
import { expect, it } from 'vitest'
import { detectResetMethod } from '../../../src/features/factory-reset/methods.ts'
import { KAIROS_PATHS } from '../../../src/host/os/engines/kairos/layout.ts'
import { putFile, testDirectory } from '../../directories.ts'

it.for<[string, Record<string, string>]>([
  ['Kairos’ own menu is beside an old one', { 'grub2/grub.cfg': '', 'grub.cfg': '' }],
  ['muster’s menu has the reset entry', { 'grub.cfg': 'menuentry --id statereset' }],
  ['muster has written no menu', {}],
])('Kairos can be reset if %s', ([, menus]) => {
  const root = testDirectory()
  for (const file of ['run/cos/active_mode', 'etc/kairos-release', 'oem/config', 'usr/local/state']) {
    putFile(join(root, file), '')
  }
  for (const [file, text] of Object.entries(menus)) putFile(join(root, KAIROS_PATHS.state, file), text)

  expect(detectResetMethod({ root, stateDirectory: join(root, 'usr/local') } as never).kind).toBe('kairos')
})
