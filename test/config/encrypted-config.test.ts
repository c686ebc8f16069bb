import { expect, it } from 'vitest'
import type { ConfigIssue } from '../../src/config/config-error.ts'
import { readConfigFile } from '../../src/config/reading/config-files.ts'
import { putFile, testDirectory } from '../directories.ts'

const CIPHERTEXT = 'ENC[AES256_GCM,data:AA==,iv:AA==,tag:AA==,type:str]'
const SOPS_FILE = `muster:\n    name: ${CIPHERTEXT}\nsops:\n    mac: ${CIPHERTEXT}\n`
const VAULT_FILE = '$ANSIBLE_VAULT;1.1;AES256\n3030\n'

it.each([
  ['SOPS', 'UTF-8', Buffer.from(SOPS_FILE)],
  ['SOPS', 'UTF-16 without a byte-order mark', Buffer.from(SOPS_FILE, 'utf16le')],
  ['SOPS', 'UTF-8 with trailing NULs', Buffer.from(`${SOPS_FILE}\0\0`)],
  ['Ansible Vault', 'UTF-16 without a byte-order mark', Buffer.from(VAULT_FILE, 'utf16le')],
])('does not read the ciphertext of %s as configuration if it is saved as %s', (tool, _, bytes) => {
  const errors: ConfigIssue[] = []
  expect(readConfigFile(putFile(`${testDirectory()}/muster.yaml`, bytes), false, errors)).toBeNull()
  expect(errors).toMatchObject([{ message: expect.stringContaining(`encrypted with ${tool}`) }])
})
