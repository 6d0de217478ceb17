// Writes a library for 64-bit Windows that has no code: its one function is that of another library.

const PE_HEADER = 0x40
const OPTIONAL_HEADER = PE_HEADER + 24
const OPTIONAL_HEADER_BYTES = 240
const SECTION_HEADER = OPTIONAL_HEADER + OPTIONAL_HEADER_BYTES
/** The headers take one page and the exports the next, both in the file and in memory. */
const PAGE = 0x1000
const EXPORTS = PAGE

/**
 * The bytes of `library`, which exports `name` as a forwarder to `target`, such as `advapi32.SystemFunction036`.
 * The offsets are those of the PE32+ format.
 */
export function forwardingDll(library: string, name: string, target: string): Buffer {
  const image = Buffer.alloc(2 * PAGE)
  const put16 = (at: number, value: number): number => image.writeUInt16LE(value, at)
  const put32 = (at: number, ...values: number[]): void =>
    values.forEach((value, index) => image.writeUInt32LE(value, at + 4 * index))

  image.write('MZ')
  put32(0x3c, PE_HEADER)
  image.write('PE', PE_HEADER)
  put16(PE_HEADER + 4, 0x8664) // x64
  put16(PE_HEADER + 6, 1) // sections
  put16(PE_HEADER + 20, OPTIONAL_HEADER_BYTES)
  put16(PE_HEADER + 22, 0x2022) // an executable library that can use large addresses

  put16(OPTIONAL_HEADER, 0x20b) // PE32+
  image.writeBigUInt64LE(0x1_8000_0000n, OPTIONAL_HEADER + 24) // preferred address
  put32(OPTIONAL_HEADER + 32, PAGE, PAGE) // alignment in memory and in the file
  put16(OPTIONAL_HEADER + 48, 6) // oldest version of Windows
  put32(OPTIONAL_HEADER + 56, image.length, PAGE) // size of the image and of its headers
  put16(OPTIONAL_HEADER + 68, 3) // console subsystem
  put16(OPTIONAL_HEADER + 70, 0x140) // may be loaded at any address, and executes no data
  put32(OPTIONAL_HEADER + 108, 16, EXPORTS, PAGE) // number of directories, and the first: the exports

  image.write('.edata', SECTION_HEADER)
  put32(SECTION_HEADER + 8, PAGE, EXPORTS, PAGE, EXPORTS) // size and place in memory and in the file
  put32(SECTION_HEADER + 36, 0x4000_0040) // readable data

  const [addresses, names, ordinals] = [EXPORTS + 40, EXPORTS + 44, EXPORTS + 48]
  let end = EXPORTS + 52
  const text = (value: string): number => {
    const at = end
    end += image.write(value, at) + 1
    return at
  }
  // The first ordinal, and the numbers of functions and of names, are all 1.
  put32(EXPORTS + 12, text(library), 1, 1, 1, addresses, names, ordinals)
  // An address within the exports means a forwarder.
  put32(addresses, text(target))
  put32(names, text(name))
  return image
}
