"""What gRPC and the fast wire share. It lies below both, while network/ lies above and chooses one."""
