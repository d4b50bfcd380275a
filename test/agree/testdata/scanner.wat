;; A proxy-wasm filter that waits for the whole body of a request, and answers 403 if that has "!".
;; After an edit, run: wat2wasm scanner.wat
(module
  (import "env" "proxy_get_buffer_bytes" (func $read (param i32 i32 i32 i32 i32) (result i32)))
  (import "env" "proxy_send_local_response" (func $reply (param i32 i32 i32 i32 i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 32) (func (export "proxy_abi_version_0_2_1"))
  (func (export "malloc") (param i32) (result i32) (i32.const 16)) (func (export "proxy_on_context_create") (param i32 i32))
  (func (export "proxy_on_request_body") (param i32) (param $size i32) (param $end i32) (result i32)
    (if (i32.eqz (local.get $end)) (then (return (i32.const 1))))
    (drop (call $read (i32.const 0) (i32.const 0) (local.get $size) (i32.const 0) (i32.const 4)))
    (loop $next
      (if (i32.eqz (local.get $size)) (then (return (i32.const 0))))
      (local.set $size (i32.sub (local.get $size) (i32.const 1)))
      (br_if $next (i32.ne (i32.load8_u offset=16 (local.get $size)) (i32.const 33))))
    (drop (call $reply (i32.const 403) (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0) (i32.const -1)))
    (i32.const 1)))
