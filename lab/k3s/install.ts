/** Installs the fake k3s. */
import { type Copy, installFake } from '../kubernetes/install.ts'

export const installK3s = (path: string, copy: Copy): Promise<string> => installFake('k3s', path, copy)
