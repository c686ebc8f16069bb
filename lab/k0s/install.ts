/** Installs the fake k0s. */
import { type Copy, installFake } from '../kubernetes/install.ts'

export const installK0s = (path: string, copy: Copy): Promise<string> => installFake('k0s', path, copy)
